#!/bin/bash
# Compiles the eBPF programs in lvskeeper/bpf beside their sources, if they are
# older than these. Needs clang and libbpf-dev; the objects run on all kernels and little-endian machines.
set -euo pipefail
cd "$(dirname "$0")/../lvskeeper/bpf"

# For the target bpf, clang leaves out the folder of this system's <asm/types.h>. `uname -m` cannot
# name it: 32-bit systems often run on a 64-bit kernel.
system_folders() {
    clang -v -E - </dev/null 2>&1 | sed -n '/<...> search starts here/,/End of search/s/^ /-idirafter/p'
}

for source in *.bpf.c; do
    object=${source%.c}.o
    [ -z "$(find "$source" ./*.h -newer "$object" 2>/dev/null || echo missing)" ] && continue
    rm -f "$object" # an old one would not fit the daemon
    mapfile -t folders < <(system_folders)
    clang=(clang -target bpf "${folders[@]}")
    printf '#include <linux/bpf.h>\n#include <bpf/bpf_helpers.h>\n' | "${clang[@]}" -E - >/dev/null 2>&1 || {
        echo "bpf: clang or libbpf's headers are missing, so $object cannot be made" >&2
        echo "hint: install clang and libbpf-dev (libbpf-devel with rpm)" >&2
        exit 4
    }
    "${clang[@]}" -O2 -g -Wall -Werror -mcpu=v3 -c "$source" -o "$object.new"
    if command -v llvm-strip >/dev/null; then llvm-strip --strip-debug "$object.new"; fi
    mv "$object.new" "$object"
done
