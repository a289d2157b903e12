#!/bin/bash
# kernel.sh [SUITE]: fetches the newest kernel of a Debian suite for the VM, by default of this
# release's backports. It is unpacked in .cache/kernels and never installed; the machine's own package
# sources stay as they are. If it cannot be fetched, an earlier one is used. Needs no root.
set -euo pipefail
cd "$(dirname "$0")/.."
kernels=.cache/kernels
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
apt=$PWD/.cache/apt # package lists of its own

say() { echo "kernel: $*"; }

give_up() {
    local old
    old=$(find $kernels -path '*/boot/vmlinuz-*' 2>/dev/null | head -n 1)
    if [ -n "$old" ]; then
        say "$1; $old of an earlier day serves"
        exit 0
    fi
    say "$1" >&2
    exit 4
}

# The mirror that this machine takes its release from
mirror() {
    apt-get indextargets --format '$(CODENAME) $(RELEASE) $(REPO_URI)' 'Created-By: Packages' |
        awk -v release="$1" '$1 == release || $2 == release { print $NF; exit }'
}

own_apt() {
    local tool=$1
    shift
    "$tool" -qq -o Dir::Etc::SourceList="$apt/sources.list" -o Dir::Etc::SourceParts=/dev/null \
        -o Dir::State::Lists="$apt/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$apt" \
        -o Acquire::Languages=none -o Acquire::Retries=2 -o Acquire::http::Timeout=20 \
        -o APT::Sandbox::User="$(id -un)" "$@"
}

for tool in apt-get dpkg-deb depmod; do
    PATH=$PATH:/usr/sbin:/sbin command -v $tool >/dev/null || give_up "there is no $tool here"
done
[ -r $keyring ] || give_up "Debian's keyring $keyring is not here"
release=$(. /etc/os-release && echo "${VERSION_CODENAME:-}")
suite=${1:-$release-backports}
uri=$(mirror "$release")
[ -n "$uri" ] || give_up "no package source for the release ${release:-of this system}"

mkdir -p "$apt/lists/partial" "$apt/archives/partial" $kernels
echo "deb [signed-by=$keyring] $uri $suite main" >"$apt/sources.list"
# An error of one source is only a warning to apt-get, unless it is told otherwise
own_apt apt-get -o APT::Update::Error-Mode=any update 2>"$apt/log" ||
    give_up "$suite cannot be read: $(head -n 1 "$apt/log")"
meta=linux-image-$(dpkg --print-architecture)
package=$(own_apt apt-cache depends "$meta" 2>/dev/null |
    awk '$1 == "Depends:" && $2 ~ /^linux-image-/ { print $2; exit }')
[ -n "$package" ] || give_up "$suite has no $meta"
version=${package#linux-image-}
if [ ! -e "$kernels/$version/boot/vmlinuz-$version" ]; then
    say "fetching $package from $suite"
    rm -rf $kernels/.new
    mkdir -p $kernels/.new/package
    # Linux 7 comes in parts: linux-binary-VERSION, linux-modules-VERSION and linux-base-VERSION
    parts=$(own_apt apt-cache depends "$package" |
        awk -v end="-$version" '$1 == "Depends:" && index($2, end) { print $2 }')
    # shellcheck disable=SC2086 # one word a package
    (cd $kernels/.new/package && own_apt apt-get download "$package" $parts 2>"$apt/log") ||
        give_up "$package did not come: $(head -n 1 "$apt/log")"
    for part in $kernels/.new/package/*.deb; do
        dpkg-deb -x "$part" $kernels/.new
    done
    rm -rf $kernels/.new/package
    [ -e $kernels/.new/lib ] || mv $kernels/.new/usr/lib $kernels/.new/
    if [ -e "$kernels/.new/lib/modules/$version/vmlinuz" ]; then
        mkdir -p $kernels/.new/boot
        mv "$kernels/.new/lib/modules/$version/vmlinuz" "$kernels/.new/boot/vmlinuz-$version"
    fi
    PATH=$PATH:/usr/sbin:/sbin depmod -b "$PWD/$kernels/.new" "$version"
    find $kernels -mindepth 1 -maxdepth 1 ! -name .new -exec rm -rf {} +
    mv $kernels/.new "$kernels/$version"
fi
say "$version is in $kernels"
