#!/bin/bash
# Builds the Debian package that puts lvskeeper in the place of keepalived: keepalived-deb.sh
# DIRECTORY VERSION. It depends on keepalived, because roles install that by name at each run.
set -euo pipefail
target=$(realpath "${1:?directory}")
version=${2:?version}
cd "$(dirname "$0")"
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT

install -d "$stage/usr/sbin"
ln -s ../lib/lvskeeper/bin/keepalived "$stage/usr/sbin/keepalived"
install -D -m 644 keepalived/unit.conf \
    "$stage/usr/lib/systemd/system/keepalived.service.d/lvskeeper.conf"
./build-deb.sh "$stage" keepalived "$target" <<END
Package: lvskeeper-keepalived
Version: $version
Architecture: all
Pre-Depends: lvskeeper (>= $version), keepalived
Description: run lvskeeper in the place of keepalived
 Diverts the program /usr/sbin/keepalived. Its unit, its files and the tools
 that manage it stay as they are. Removing this package brings keepalived back.
 The IPVS table and its connections stay both times.
END
