#!/bin/bash
# Builds dist/lvskeeper-VERSION-x86_64.tar.gz: /opt/lvskeeper with its own Python and C library, for
# any Linux. `bundle.sh tree` only makes the files, in .cache/bundle/root. Needs micromamba, libbpf
# and a .venv, but no root.
set -euo pipefail
cd "$(dirname "$0")/.."
home=/opt/lvskeeper
pip=.venv/bin/python
cache=$PWD/.cache/bundle
base=$cache/base
root=$cache/root
tree=$root$home
standard=lib/python3.11

fail() { echo "bundle: $1" >&2; echo "hint: $2" >&2; exit 4; }
[ "$(uname -m)" = x86_64 ] || fail "this machine is no x86-64" "run it on one"
[ -x $pip ] || fail "there is no .venv" "packaging/bootstrap.sh build makes it"
command -v micromamba >/dev/null || fail "micromamba is not installed" \
    "https://mamba.readthedocs.io/en/stable/installation/micromamba-installation.html"

# Programs of conda-forge work with the C library 2.17 and newer, and this is that one
if [ ! -e "$base/done" ]; then
    rm -rf "$base"
    micromamba create --yes --quiet --prefix "$base" --relocate-prefix $home \
        --override-channels --channel conda-forge python=3.11 pcre2 patchelf sysroot_linux-64=2.17
    touch "$base/done"
fi

libbpf=$(PATH=$PATH:/sbin ldconfig -p | awk '$1 == "libbpf.so.1" && /x86-64/ { print $NF; exit }')
[ -n "$libbpf" ] || fail "libbpf.so.1 is not installed" "install libbpf-dev (libbpf-devel with rpm)"
packaging/bpf.sh

rm -rf "$root" "$cache/wheel"
mkdir -p "$tree/bin" "$tree/lib" dist
cp "$base/bin/python3.11" "$tree/bin/"
install -D -m 644 "$base/ssl/cacert.pem" "$tree/ssl/cert.pem" # without the system's own authorities
cp -a "$base/x86_64-conda-linux-gnu/sysroot/lib64" "$tree/"
# readline is under the GPL, and nothing imports it. Without its module, its library is not copied.
tar c -C "$base" --exclude=__pycache__ --exclude=site-packages --exclude='config-*' --exclude=test \
    --exclude=tests --exclude=tkinter --exclude='_tkinter*' --exclude=idlelib --exclude=lib2to3 \
    --exclude=ensurepip --exclude=turtledemo --exclude=pydoc_data --exclude='readline.*' \
    $standard | tar x -C "$tree"

$pip -m pip wheel --quiet --no-deps --wheel-dir "$cache/wheel" .
wheel=$(echo "$cache"/wheel/lvskeeper-*.whl)
# Without --platform, pip takes libraries for this machine's newer C library
$pip -m pip install --quiet --no-compile --target "$tree/$standard/site-packages" \
    --platform manylinux2014_x86_64 --python-version 3.11 --only-binary=:all: \
    --constraint packaging/constraints.txt "${wheel}[top]"
rm -rf "$tree/$standard"/site-packages/{bin,lvskeeper-*/direct_url.json}
find "$tree/lib" -name '*.pyi' -delete

needed() {
    find "$tree" -type f \( -name '*.so*' -o -name python3.11 \) \
        -exec "$base/bin/patchelf" --print-needed {} \; 2>/dev/null | sort -u
}
# Some libraries need others. The first two are opened by name.
for _ in 1 2 3; do
    for library in libpcre2-8.so.0 libgcc_s.so.1 $(needed); do
        [ -e "$tree/lib64/$library" ] || [ ! -e "$base/lib/$library" ] ||
            cp -L "$base/lib/$library" "$tree/lib/"
    done
done

# libbpf needs this machine's C library, which refuses an old kernel. So there is a second Python.
cp "$tree/bin/python3.11" "$tree/bin/python3"
mkdir "$tree/lib64-bpf"
for library in "$libbpf" "${libbpf%/*}"/lib{m.so.6,pthread.so.0,dl.so.2,rt.so.1,util.so.1,resolv.so.2} \
    $(ldd "$libbpf" | grep -o '/[^ ]*'); do
    [ -e "$tree/lib/${library##*/}" ] || cp -L "$library" "$tree/lib64-bpf/"
done
cat >"$tree/bin/lvskeeper" <<END
#!$home/bin/python3.11 -I
import os, sys
if sys.executable.endswith("3.11") and int(os.uname().release.partition(".")[0]) >= 4:
    os.execv("$home/bin/python3", ["$home/bin/python3", "-I", *sys.argv])
from lvskeeper.cli.entry import main
sys.exit(main())
END
chmod 755 "$tree/bin/lvskeeper"

packaging/stage-docs.sh "$root"
mv "$root/usr/share" "$tree/"
rmdir "$root/usr"
$pip - "$base" "$tree" >>"$tree/share/doc/lvskeeper/copyright" <<'END'
import json, pathlib, sys
base, tree = map(pathlib.Path, sys.argv[1:])
names = {file.name for file in [*tree.glob("lib*/*.so*"), *tree.glob("bin/python3.11")]}
print("\nThe bundle also has files of these packages of conda-forge:\n")
for package in (json.loads(file.read_text()) for file in sorted(base.glob("conda-meta/*.json"))):
    if names & {name.rpartition("/")[2] for name in package["files"]}:
        print(f"  {package['name']:18} {package['license']}")
print("""
lib64-bpf has libbpf (LGPL-2.1-only OR BSD-2-Clause), libelf (GPL-2.0-or-later OR
LGPL-3.0-or-later) and glibc (LGPL-2.1-or-later) of the machine that built it.""")
END

# First they run here, then there
move_to() {
    local pair
    for pair in python3.11:lib64 python3:lib64-bpf; do
        "$base/bin/patchelf" --set-interpreter "$1/${pair#*:}/ld-linux-x86-64.so.2" --force-rpath \
            --set-rpath "$1/lib:$1/${pair#*:}" "$tree/bin/${pair%:*}"
    done
}
move_to "$tree"
"$tree/bin/python3.11" -I -B -m compileall -q -s "$root" "$tree/lib"
for python in python3.11 python3; do
    "$tree/bin/$python" -I -c \
        'import lvskeeper.daemon.director.role, lvskeeper.daemon.router.role, lvskeeper.cli.top_app'
done
"$tree/bin/python3" -I -c 'import ctypes; ctypes.CDLL("libbpf.so.1")'
move_to $home
[ "${1:-}" != tree ] || exit 0

version=$(basename "$wheel" | cut -d- -f2)
archive=dist/lvskeeper-$version-x86_64.tar.gz
tar cz --owner=0 --group=0 -f "$archive" -C "$root" opt/lvskeeper # /opt may be a link
echo "$archive"
