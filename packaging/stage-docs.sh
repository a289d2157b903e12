#!/bin/bash
# Puts the manual pages and the documentation into a directory: stage-docs.sh DIRECTORY. Below
# /usr/share/doc/lvskeeper the tree is that of the repository, so the links between pages work there, too.
set -euo pipefail
cd "$(dirname "$0")/.."
stage=$(realpath -m "${1:?directory}")
doc=/usr/share/doc/lvskeeper

put() { install -D -m 644 "$1" "$stage$2"; }
for page in packaging/man/*.[58]; do
    place=/usr/share/man/man${page##*.}/$(basename "$page")
    put "$page" "$place"
    gzip -9nf "$stage$place"
done
put packaging/copyright $doc/copyright
cat LICENSE >>"$stage$doc/copyright"
put packaging/systemd/script-users.conf $doc/script-users.conf
for file in README.md CONTRIBUTING.md tests/README.md $(find docs -type f) packaging/monitoring/*; do
    put "$file" "$doc/$file"
done
find conf -type f | while read -r file; do
    put "$file" "$doc/examples/${file#conf/}"
done
ln -sfn examples "$stage$doc/conf"
