#!/bin/bash
# Compiles the eBPF programs in lvskeeper/bpf beside their sources, if they are
# older than these. Needs clang and libbpf-dev; the objects run on all kernels and little-endian machines.
set -euo pipefail
cd "$(dirname "$0")/../lvskeeper/bpf"
for source in *.bpf.c; do
    object=${source%.c}.o
    [ -z "$(find "$source" ./*.h -newer "$object" 2>/dev/null || echo missing)" ] && continue
    rm -f "$object" # an old one would not fit the daemon
    clang=(clang -target bpf -I"/usr/include/$(uname -m)-linux-gnu")
    printf '#include <linux/bpf.h>\n#include <bpf/bpf_helpers.h>\n' | "${clang[@]}" -E - >/dev/null 2>&1 || {
        echo "bpf: clang or libbpf's headers are missing, so $object cannot be made" >&2
        echo "hint: install clang and libbpf-dev (libbpf-devel with rpm)" >&2
        exit 4
    }
    "${clang[@]}" -O2 -g -Wall -Werror -mcpu=v3 -c "$source" -o "$object.new"
    if command -v llvm-strip >/dev/null; then llvm-strip --strip-debug "$object.new"; fi
    mv "$object.new" "$object"
done
