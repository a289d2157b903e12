#!/bin/bash
# Builds the Debian package for real servers: toa-deb.sh DIRECTORY.
set -euo pipefail
target=$(realpath "${1:?directory}")
cd "$(dirname "$0")/.."
python=$(packaging/toa-python.sh)
version=$("$python" packaging/version.py)
needed=${python##*/}
[ "$needed" != python3 ] || needed="python3 (>= 3.11)"
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
packaging/toa-stage.sh "$stage"

packaging/build-deb.sh "$stage" packaging/toa "$target" <<END
Package: lvskeeper-toa
Version: $version
Architecture: all
Depends: $needed, libbpf1
Description: client addresses for real servers behind FULLNAT
 A director with FULLNAT hides the clients' addresses from its real servers, and
 sends them as a TCP option. This package lets unchanged applications see them.
 It uses eBPF and replaces the kernel module toa.ko.
END
