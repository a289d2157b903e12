#!/bin/bash
# Compiles the eBPF programs in lvskeeper/bpf beside their sources, if they are
# older than these. Needs clang and libbpf-dev; the objects run on all kernels and little-endian machines.
set -euo pipefail
cd "$(dirname "$0")/../lvskeeper/bpf"
for source in *.bpf.c; do
    object=${source%.c}.o
    [ -z "$(find "$source" ./*.h -newer "$object" 2>/dev/null || echo missing)" ] && continue
    command -v clang >/dev/null || {
        echo "bpf: clang is missing, so $object cannot be made, and what needs it will not work" >&2
        echo "hint: install clang and libbpf-dev, and run packaging/bpf.sh" >&2
        exit 4
    }
    clang -O2 -g -Wall -Werror -target bpf -mcpu=v3 -I"/usr/include/$(uname -m)-linux-gnu" \
        -c "$source" -o "$object.new"
    if command -v llvm-strip >/dev/null; then llvm-strip --strip-debug "$object.new"; fi
    mv "$object.new" "$object"
done
