#!/bin/bash
# Builds the wheel and the Debian packages into dist/: deb.sh [WHEEL]. Needs dpkg-deb and a .venv.
set -euo pipefail
cd "$(dirname "$0")/.."
. packaging/deb-fields.sh
wheel=${1:-$(packaging/wheel.sh dist)}
mkdir -p dist
packaging/toa-deb.sh dist
version=$(debian_version "$(basename "$wheel" | cut -d- -f2)")
needs=$(python_needs)
packaging/keepalived-deb.sh dist "$version"
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
packaging/stage.sh "$stage" "$wheel"

chmod 644 "$stage/etc/lvskeeper/lvskeeper.conf" # postinst closes it, when its group exists
# apt autoremove keeps a suggested Python, which a daemon of version 1.0.0 needs until its restart.
packaging/build-deb.sh "$stage" packaging/debian dist <<END
Package: lvskeeper
Version: $version
Architecture: $(dpkg --print-architecture)
Depends: $needs, iproute2, kmod, netbase, nftables, libbpf1, libpcre2-8-0, systemd | systemd-standalone-sysusers
Recommends: ca-certificates, ipvsadm, libnftables1, openssl, procps
Suggests: conntrackd, keepalived, python3.11 | python3.12 | python3.13
Description: high availability for Linux Virtual Server
 A daemon in the style of keepalived: it reads keepalived.conf, checks the real
 servers, keeps the kernel's IPVS tables as they ought to be, and moves virtual
 addresses with VRRP. FULLNAT and SYNPROXY work on stock kernels.
END
