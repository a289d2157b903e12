#!/bin/bash
# Builds dist/lvskeeper-VERSION-x86_64.tar.gz: /opt/lvskeeper with its own Python and C library, for
# any Linux. `bundle.sh tree` only makes the files, in .cache/bundle/root. Needs micromamba, libbpf
# and a .venv, but no root.
set -euo pipefail
umask 022
cd "$(dirname "$0")/.."
home=/opt/lvskeeper
cache=$PWD/.cache/bundle
base=$cache/base-$(cat .python-version)
root=$cache/root
tree=$root$home
python=python$(cat .python-version)

fail() { echo "bundle: $1" >&2; echo "hint: $2" >&2; exit 4; }
[ "$(uname -m)" = x86_64 ] || fail "this machine is no x86-64" "run it on one"
command -v micromamba >/dev/null || fail "micromamba is not installed" \
    "https://mamba.readthedocs.io/en/stable/installation/micromamba-installation.html"

# Programs of conda-forge work with the C library 2.17 and newer, and this is that one
if [ ! -e "$base/done" ]; then
    rm -rf "$base"
    micromamba create --yes --quiet --prefix "$base" --override-channels --channel conda-forge \
        "python=${python#python}" pcre2 patchelf sysroot_linux-64=2.17
    touch "$base/done"
fi

libbpf=$(PATH=$PATH:/sbin ldconfig -p | awk '$1 == "libbpf.so.1" && /x86-64/ { print $NF; exit }')
[ -n "$libbpf" ] || fail "libbpf.so.1 is not installed" "install libbpf-dev (libbpf-devel with rpm)"
wheel=$(packaging/wheel.sh "$cache/wheel")

rm -rf "$root"
mkdir -p dist
# Without --platform, pip takes libraries for this machine's newer C library
packaging/tree.sh "$tree" $home "$base/bin/$python" "$wheel" \
    --platform manylinux2014_x86_64 --python-version "${python#python}" --only-binary=:all:
cp -a "$base/x86_64-conda-linux-gnu/sysroot/lib64" "$tree/"
# These are opened by name
cp -L "$base"/lib/{libpcre2-8.so.0,libgcc_s.so.1} "$tree/lib/"

# libbpf needs this machine's C library, which refuses an old kernel. So there is a second Python.
cp "$tree/bin/$python" "$tree/bin/python3"
mkdir "$tree/lib64-bpf"
for library in "$libbpf" "${libbpf%/*}"/lib{m.so.6,pthread.so.0,dl.so.2,rt.so.1,util.so.1,resolv.so.2} \
    $(ldd "$libbpf" | grep -o '/[^ ]*'); do
    [ -e "$tree/lib/${library##*/}" ] || cp -L "$library" "$tree/lib64-bpf/"
done
cat >"$tree/bin/lvskeeper" <<END
#!$home/bin/$python -I
import os, sys
if sys.executable.endswith("$python") and int(os.uname().release.partition(".")[0]) >= 4:
    os.execv("$home/bin/python3", ["$home/bin/python3", "-I", *sys.argv])
from lvskeeper.cli.entry import main
sys.exit(main())
END
chmod 755 "$tree/bin/lvskeeper"

packaging/stage-docs.sh "$root"
mv "$root/usr/share" "$tree/"
rmdir "$root/usr"
"$base/bin/$python" -I - "$base" "$tree" >>"$tree/share/doc/lvskeeper/copyright" <<'END'
import json, pathlib, sys
base, tree = map(pathlib.Path, sys.argv[1:])
names = {file.name for file in [*tree.glob("lib*/*.so*"), *tree.glob("bin/python3.*")]}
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
    for pair in $python:lib64 python3:lib64-bpf; do
        "$base/bin/patchelf" --set-interpreter "$1/${pair#*:}/ld-linux-x86-64.so.2" --force-rpath \
            --set-rpath "$1/lib:$1/${pair#*:}" "$tree/bin/${pair%:*}"
    done
}
move_to "$tree"
for program in $python python3; do
    "$tree/bin/$program" -IB packaging/import_all.py
done
"$tree/bin/python3" -I -c 'import ctypes; ctypes.CDLL("libbpf.so.1")'
move_to $home
[ "${1:-}" != tree ] || exit 0

version=$(basename "$wheel" | cut -d- -f2)
archive=dist/lvskeeper-$version-x86_64.tar.gz
tar cz --owner=0 --group=0 -f "$archive" -C "$root" opt/lvskeeper # /opt may be a link
echo "$archive"
