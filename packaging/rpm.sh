#!/bin/bash
# Builds the rpms into dist/: the daemon, the drop-in for keepalived, and the one for real servers.
# Further words go to rpmbuild. Needs a .venv.
set -euo pipefail
cd "$(dirname "$0")/.."
top=$(mktemp -d)
trap 'rm -rf "$top"' EXIT
for spec in packaging/lvskeeper.spec packaging/lvskeeper-toa.spec; do
    rpmbuild -bb --quiet --define "_topdir $top" --define "_sourcedir $PWD" "$@" $spec
done
mkdir -p dist
rm -f dist/lvskeeper-*.rpm
for package in "$top"/RPMS/*/*.rpm; do
    mv "$package" dist/
    echo "dist/${package##*/}"
done
