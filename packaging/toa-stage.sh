#!/bin/bash
# Puts the files of the package for real servers into a directory: toa-stage.sh DIRECTORY. Of Python
# it brings the interpreter, and those modules of the standard library that its command imports.
set -euo pipefail
umask 022
stage=$(realpath -m "${1:?directory}")
cd "$(dirname "$0")/.."
home=/usr/lib/lvskeeper-toa
packaging/bpf.sh
python=$(packaging/python.sh)
"$python" -I packaging/carry_python.py "$stage$home" packaging/toa/lvskeeper-toa
mv "$stage$home"/bin/python3.* "$stage$home/bin/python"

put() { install -D -m "$1" "$2" "$stage$3"; }
for file in RELEASE __init__.py errors.py cli/__init__.py cli/toa.py kernel/__init__.py \
    kernel/bpf/__init__.py kernel/bpf/libbpf.py kernel/bpf/toa_server.py \
    kernel/bpf/deferring_listeners.py kernel/system/__init__.py kernel/system/container.py \
    bpf/toa_server.bpf.o bpf/toa_listeners.bpf.o; do
    put 644 "lvskeeper/$file" "$home/lvskeeper/$file"
done
put 755 packaging/toa/lvskeeper-toa /usr/bin/lvskeeper-toa
"$python" -I -B -m compileall -q -s "$stage" -p / "$stage$home"
"$stage$home/bin/python" -IB "$stage/usr/bin/lvskeeper-toa" --help >/dev/null
put 644 packaging/systemd/lvskeeper-toa.service /usr/lib/systemd/system/lvskeeper-toa.service
put 644 packaging/systemd/lvskeeper-toa.default /etc/default/lvskeeper-toa
put 644 packaging/toa/lvskeeper-toa.8 /usr/share/man/man8/lvskeeper-toa.8
gzip -9n "$stage/usr/share/man/man8/lvskeeper-toa.8"
put 644 docs/guides/toa.md /usr/share/doc/lvskeeper-toa/toa.md
sed '/^The libraries/,$d' packaging/copyright | cat - LICENSE |
    put 644 /dev/stdin /usr/share/doc/lvskeeper-toa/copyright
