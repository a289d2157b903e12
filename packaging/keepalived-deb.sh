#!/bin/bash
# Builds the Debian package that puts lvskeeper in the place of keepalived: keepalived-deb.sh
# DIRECTORY VERSION. It depends on keepalived, because roles install that by name at each run.
set -euo pipefail
target=$(realpath "${1:?directory}")
version=${2:?version}
cd "$(dirname "$0")/keepalived"
python=${PYTHON:-/usr/bin/python3}
architecture=$(dpkg --print-architecture)
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
chmod 755 "$stage"

install -d "$stage/usr/sbin" "$stage/DEBIAN"
./launcher.sh "$stage/usr/sbin/keepalived" "$python" /usr/lib/lvskeeper/bin/python3
install -D -m 644 unit.conf "$stage/usr/lib/systemd/system/keepalived.service.d/lvskeeper.conf"
install -D -m 644 ../../LICENSE "$stage/usr/share/doc/lvskeeper-keepalived/copyright"
install -m 755 -t "$stage/DEBIAN" preinst postinst postrm
cat >"$stage/DEBIAN/control" <<END
Package: lvskeeper-keepalived
Version: $version
Architecture: $architecture
Maintainer: the authors of lvskeeper <lvskeeper@localhost>
Installed-Size: $(du -sk --apparent-size "$stage" | cut -f1)
Pre-Depends: lvskeeper (>= $version), keepalived
Depends: lvskeeper (= $version), libpython$("$python" -c 'import sysconfig; print(sysconfig.get_python_version())')
Section: net
Priority: optional
Description: run lvskeeper in the place of keepalived
 Diverts the program /usr/sbin/keepalived. Its unit, its files and the tools that
 manage it stay as they are. Removing this package brings keepalived back. The
 IPVS table and its connections stay both times.
END
(cd "$stage" && find usr -type f -exec md5sum {} +) >"$stage/DEBIAN/md5sums"
rm -f "$target"/lvskeeper-keepalived_*.deb
package=$target/lvskeeper-keepalived_${version}_$architecture.deb
dpkg-deb --root-owner-group -Zxz --build "$stage" "$package" >/dev/null
echo "$package"
