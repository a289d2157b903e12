#!/bin/bash
# Fetches a kernel for the VM. It is unpacked in .cache/kernels and never installed, so the machine
# boots as before. If it cannot be fetched, an earlier one is used. Needs no root.
#   kernel.sh release   the usual kernel of this system, from the machine's package lists, and the VM's
#                       busybox, whose package would replace the one that the machine boots with
#   kernel.sh [SUITE]   the newest kernel of a Debian suite, by default of this release's backports;
#                       the machine's own package sources stay as they are
set -euo pipefail
cd "$(dirname "$0")/.."
PATH=$PATH:/usr/sbin:/sbin
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
apt=$PWD/.cache/apt # package lists of its own
apt_options=(-qq -o Acquire::Retries=2 -o Acquire::http::Timeout=20 -o APT::Sandbox::User="$(id -un)")
release=$(. /etc/os-release && echo "${VERSION_CODENAME:-}")
suite=${1:-$release-backports}
folder=.cache/kernels/newest
[ "$suite" != release ] || folder=.cache/kernels/release
draft=.cache/kernels/.new

say() { echo "kernel: $*"; }

give_up() {
    local old
    if old=$(compgen -G "$folder/boot/vmlinuz-*"); then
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

use_own_lists() {
    local uri
    [ -r $keyring ] || give_up "Debian's keyring $keyring is not here"
    uri=$(mirror "$release")
    [ -n "$uri" ] || give_up "no package source for the release ${release:-of this system}"
    mkdir -p "$apt/lists/partial" "$apt/archives/partial"
    echo "deb [signed-by=$keyring] $uri $suite main" >"$apt/sources.list"
    apt_options+=(
        -o Dir::Etc::SourceList="$apt/sources.list" -o Dir::Etc::SourceParts=/dev/null
        -o Dir::State::Lists="$apt/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$apt"
        -o Acquire::Languages=none
    )
    # An error of one source is only a warning to apt-get, unless it is told otherwise
    apt-get "${apt_options[@]}" -o APT::Update::Error-Mode=any update 2>"$apt/log" ||
        give_up "$suite cannot be read: $(head -n 1 "$apt/log")"
}

# dependencies PATTERN PACKAGE...
dependencies() {
    { apt-cache "${apt_options[@]}" depends "${@:2}" 2>/dev/null || true; } |
        awk -v part="$1" '$1 == "Depends:" && index($2, part) && !seen[$2]++ { print $2 }'
}

for tool in apt-get dpkg-deb depmod; do
    command -v $tool >/dev/null || give_up "there is no $tool here"
done
mkdir -p "$apt"
meta=linux-image-$(dpkg --print-architecture)
further=(busybox-static)
if [ "$suite" != release ]; then
    further=()
    use_own_lists
elif (. /etc/os-release && [[ "$ID ${ID_LIKE:-}" = *ubuntu* ]]); then
    meta=linux-image-generic
fi
package=$(dependencies linux-image- "$meta" | head -n 1)
[ -n "$package" ] || give_up "the package lists of $suite have no $meta"
version=${package#linux-image-}
if [ ! -e "$folder/boot/vmlinuz-$version" ]; then
    say "fetching $package, for the VM only"
    rm -rf $draft
    mkdir -p $draft/package
    # Linux 7 and Ubuntu's kernels come in parts, such as linux-modules-VERSION
    # shellcheck disable=SC2046 # one word a package
    (cd $draft/package && apt-get "${apt_options[@]}" download "${further[@]}" \
        $(dependencies "-$version" "$meta" "$package") 2>"$apt/log") ||
        give_up "$package did not come: $(head -n 1 "$apt/log")"
    for part in $draft/package/*.deb; do
        dpkg-deb -x "$part" $draft
    done
    rm -rf $draft/package
    [ -e $draft/lib ] || mv $draft/usr/lib $draft/
    if [ -e "$draft/lib/modules/$version/vmlinuz" ]; then
        mkdir -p $draft/boot
        mv "$draft/lib/modules/$version/vmlinuz" "$draft/boot/vmlinuz-$version"
    fi
    depmod -b "$PWD/$draft" "$version"
    rm -rf $folder
    mv $draft $folder
fi
say "$version is in $folder"
