#!/bin/bash
# Makes a Debian package of a tree: build-deb.sh TREE SCRIPTS DIRECTORY, with the fields of its control
# file on standard input. SCRIPTS is the folder of its maintainer scripts. Prints the file's name.
set -euo pipefail
stage=${1:?tree} scripts=${2:?scripts} target=${3:?directory}
here=$(dirname "$0")
fields=$(cat)
field() { sed -n "s/^$1: //p" <<<"$fields"; }
name=$(field Package) version=$(field Version)
maintainer="the authors of lvskeeper <${DEBEMAIL:-lvskeeper@example.org}>"
doc=$stage/usr/share/doc/$name

install -d "$stage/DEBIAN" "$doc"
cp "$here/copyright" "$doc/copyright"
[ -d "$stage/usr/lib/lvskeeper" ] || sed -i '/^The libraries/,$d' "$doc/copyright"
[ -d "$stage/usr/lib/$name" ] || sed -i '/^Python /,$d' "$doc/copyright"
gzip -9n >"$doc/changelog.gz" <<END
$name ($version) unstable; urgency=medium

  * Built from the source, whose history lists the changes.

 -- $maintainer  $(date -uR)
END
if [ -e "$scripts/lintian-overrides" ]; then
    install -D -m 644 "$scripts/lintian-overrides" "$stage/usr/share/lintian/overrides/$name"
fi
chmod -R go=u-w "$stage/usr"

cat >"$stage/DEBIAN/control" <<END
$(sed '/^Description:/,$d' <<<"$fields")
Maintainer: $maintainer
Installed-Size: $(du -sk --apparent-size "$stage" | cut -f1)
Section: net
Priority: optional
$(sed -n '/^Description:/,$p' <<<"$fields")
END
for script in preinst postinst prerm postrm; do
    [ ! -e "$scripts/$script" ] || install -m 755 "$scripts/$script" "$stage/DEBIAN/$script"
done
(
    cd "$stage"
    [ ! -d etc ] || find etc -type f -printf '/%p\n' | sort >DEBIAN/conffiles
    find usr -type f -exec md5sum {} + >DEBIAN/md5sums
)
chmod 755 "$stage"
# One alone, so that dist/NAME_*.deb names it
rm -f "$target/$name"_*.deb
package=$target/${name}_${version}_$(field Architecture).deb
# With xz, a small director would spend far longer unpacking it. lintian refuses zstd.
dpkg-deb --root-owner-group -Zgzip -z6 --build "$stage" "$package" >/dev/null
echo "$package"
