#!/bin/bash
# Puts the tree of the package for real servers into a directory: toa-stage.sh DIRECTORY. It needs
# Python's standard library and libbpf only, and is the same for all architectures, because eBPF
# programs are.
set -euo pipefail
stage=$(realpath -m "${1:?directory}")
cd "$(dirname "$0")/.."
home=/usr/lib/lvskeeper-toa
packaging/bpf.sh
python=$(packaging/toa-python.sh)

put() { install -D -m "$1" "$2" "$stage$3"; }
for file in RELEASE __init__.py errors.py cli/__init__.py cli/toa.py kernel/__init__.py \
    kernel/bpf/__init__.py kernel/bpf/libbpf.py kernel/bpf/toa_server.py \
    kernel/bpf/deferring_listeners.py kernel/system/__init__.py kernel/system/container.py \
    bpf/toa_server.bpf.o; do
    put 644 "lvskeeper/$file" "$home/lvskeeper/$file"
done
put 755 packaging/toa/lvskeeper-toa /usr/bin/lvskeeper-toa
sed -i "1s,/usr/bin/python3,$python," "$stage/usr/bin/lvskeeper-toa"
put 644 packaging/systemd/lvskeeper-toa.service /usr/lib/systemd/system/lvskeeper-toa.service
put 644 packaging/systemd/lvskeeper-toa.default /etc/default/lvskeeper-toa
put 644 packaging/toa/lvskeeper-toa.8 /usr/share/man/man8/lvskeeper-toa.8
gzip -9n "$stage/usr/share/man/man8/lvskeeper-toa.8"
put 644 docs/guides/toa.md /usr/share/doc/lvskeeper-toa/toa.md
sed '/^The libraries/,$d' packaging/copyright | cat - LICENSE |
    put 644 /dev/stdin /usr/share/doc/lvskeeper-toa/copyright
