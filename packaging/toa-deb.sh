#!/bin/bash
# Builds the Debian package for real servers: toa-deb.sh DIRECTORY.
set -euo pipefail
target=$(realpath "${1:?directory}")
cd "$(dirname "$0")/.."
version=$(python3 packaging/version.py)
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
chmod 755 "$stage"
packaging/toa-stage.sh "$stage"

for script in postinst prerm postrm; do
    install -D -m 755 "packaging/toa/$script" "$stage/DEBIAN/$script"
done
echo /etc/default/lvskeeper-toa >"$stage/DEBIAN/conffiles"
cat >"$stage/DEBIAN/control" <<END
Package: lvskeeper-toa
Version: $version
Architecture: all
Maintainer: the authors of lvskeeper <lvskeeper@localhost>
Installed-Size: $(du -sk --apparent-size "$stage" | cut -f1)
Depends: python3 (>= 3.11), libbpf1
Section: net
Priority: optional
Description: client addresses for real servers behind FULLNAT
 A director with FULLNAT hides the clients' addresses from its real servers, and
 sends them as a TCP option. This package lets unchanged applications see them.
 It uses eBPF and replaces the kernel module toa.ko.
END
(cd "$stage" && find usr -type f -exec md5sum {} +) >"$stage/DEBIAN/md5sums"
rm -f "$target"/lvskeeper-toa_*.deb
package=$target/lvskeeper-toa_${version}_all.deb
dpkg-deb --root-owner-group -Zxz --build "$stage" "$package" >/dev/null
echo "$package"
