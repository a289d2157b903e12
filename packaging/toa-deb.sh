#!/bin/bash
# Builds the Debian package for real servers: toa-deb.sh DIRECTORY.
set -euo pipefail
target=$(realpath "${1:?directory}")
cd "$(dirname "$0")/.."
. packaging/deb-fields.sh
python=$(packaging/python.sh)
version=$(debian_version "$("$python" packaging/version.py)")
needs=$(python_needs packaging/toa/lvskeeper-toa)
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
packaging/toa-stage.sh "$stage"

packaging/build-deb.sh "$stage" packaging/toa "$target" <<END
Package: lvskeeper-toa
Version: $version
Architecture: $(dpkg --print-architecture)
Depends: $needs, libbpf1
Description: client addresses for real servers behind FULLNAT
 A director with FULLNAT hides the clients' addresses from its real servers, and
 sends them as a TCP option. This package lets unchanged applications see them.
 It uses eBPF and replaces the kernel module toa.ko.
END
