#!/bin/bash
# Makes a machine ready for `make package` (bootstrap.sh build), `make demo` (demo), `make docs`
# (docs), `make quick` (quick), `make test` (test), `make integration` (integration), `make kernels`
# (servers) or `make release` (release): missing Debian packages, a kernel for the VM, and the
# virtual environment in .venv.
# Quick where nothing is missing.
# It changes nothing on the machine but packages. No service is started or left enabled, and no
# kernel is installed.
set -euo pipefail
cd "$(dirname "$0")/.."
purpose=${1:?build, demo, docs, quick, test, integration, servers or release}
PATH=$PATH:/usr/sbin:/sbin

say() { echo "bootstrap: $*"; }
fail() { echo "bootstrap: $1" >&2; echo "hint: $2" >&2; exit "${3:-4}"; }

as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

# The tests run in a VM on every machine, so that neither its kernel nor its load can change them.
needs_vm() {
    case $purpose in build | docs | quick) return 1 ;; esac
    [ "$purpose" = demo ] && [ -z "${LVSKEEPER_KERNEL:-}" ] || return 0
    [ ! -e /proc/net/ip_vs ] && ! modprobe --quiet --dry-run ip_vs 2>/dev/null
}

wanted_packages() {
    local purposes
    purposes="build build-$(dpkg --print-architecture)"
    case $purpose in
        demo) purposes+=" all" ;;
        quick | test) purposes+=" all test" ;;
        integration | servers | release) purposes+=" all test integration integration-host routers" ;;&
        servers | release) purposes+=" servers" ;;&
        release) purposes+=" package" ;;
    esac
    if needs_vm; then
        purposes+=" $(. /etc/os-release && printf 'vm-%s ' "$(dpkg --print-architecture)" "$ID" ${ID_LIKE:-})"
    fi
    awk -v wanted=" $purposes " '!/^#/ && index(wanted, " " $1 " ") { print $2 }' packaging/apt.txt
}

missing_packages() {
    local wanted installed
    wanted=$(wanted_packages)
    # shellcheck disable=SC2086 # one word a package
    installed=$(dpkg-query --show --showformat '${db:Status-Status} ${Package}\n' $wanted 2>/dev/null |
        awk '$1 == "installed" { print $2 }') || true
    comm -23 <(sort -u <<<"$wanted") <(sort <<<"$installed")
}

# Packages enable their units also where systemd is not installed yet. Its own units stay.
enabled_units() {
    { compgen -G '/etc/systemd/system/*.wants/*' || true; } |
        awk '/[.](service|socket|timer)$/ && !/[/](systemd-|getty@)[^/]*$/' | sort
}

# Services of the packages that we bring: neither started by the installation nor enabled after it.
install_packages() {
    local guard=/usr/sbin/policy-rc.d own_guard="" enabled link
    enabled=$(enabled_units)
    say "installing the Debian packages $* (a minute or two)"
    if [ ! -e $guard ]; then
        own_guard=$guard
        trap 'as_root rm -f /usr/sbin/policy-rc.d' EXIT
        printf '#!/bin/sh\nexit 101\n' | as_root tee $guard >/dev/null
        as_root chmod 755 $guard
    fi
    mkdir -p .cache
    {
        as_root apt-get update -qq &&
            as_root env DEBIAN_FRONTEND=noninteractive \
                apt-get install --yes --no-install-recommends -qq "$@"
    } >.cache/apt.log 2>&1 || {
        tail -n 20 .cache/apt.log >&2
        fail "apt-get did not install: $*" "the whole of its output is in .cache/apt.log"
    }
    comm -13 <(echo "$enabled") <(enabled_units) | while read -r link; do
        as_root systemctl disable --quiet "${link##*/}" >/dev/null 2>&1 || as_root rm -f "$link"
    done
    if [ -n "$own_guard" ]; then
        as_root rm -f "$own_guard"
        trap - EXIT
    fi
}

debian_packages() {
    local missing
    mapfile -t missing < <(missing_packages)
    [ "${#missing[@]}" = 0 ] && return
    if [ "$(id -u)" != 0 ] && ! command -v sudo >/dev/null; then
        fail "missing packages: ${missing[*]}" "as root: apt-get install ${missing[*]}" 3
    fi
    install_packages "${missing[@]}"
}

# Other systems: we do not know their packages, so we say what is missing and let a person decide.
other_system() {
    local tool missing=() tools=(git)
    [ "$purpose" = build ] && tools+=(clang patchelf readelf strip)
    [ "$purpose" = build ] || [ "$purpose" = docs ] || tools+=(ip nft conntrack conntrackd ipvsadm modprobe)
    case $purpose in
        quick | test) tools+=(haproxy nginx openssl snmpd snmpget) ;;
        integration | servers | release) tools+=(haproxy nginx keepalived tshark vrrpd bird) ;;
    esac
    [ "$purpose" = release ] && tools+=(buildah debootstrap dpkg-deb rpmbuild rpmlint)
    needs_vm && tools+=("qemu-system-$(uname -m)" busybox)
    PATH=$PATH:/usr/lib/frr:/usr/libexec/frr
    for tool in "${tools[@]}"; do
        command -v "$tool" >/dev/null || missing+=("$tool")
    done
    local hint="install them with your package manager; on Debian 12 or newer it happens by itself"
    if [ "$purpose" = build ] && command -v dnf >/dev/null; then
        hint="dnf --enablerepo=crb install git binutils clang libbpf-devel patchelf rpm-build; docs/guides/install.md names the repositories"
    fi
    [ "${#missing[@]}" = 0 ] || fail "not on this system: ${missing[*]}" "$hint"
}

vm_kernel() {
    needs_vm && ! compgen -G '.cache/kernels/release/boot/vmlinuz-*' >/dev/null || return 0
    # Package lists that are old or missing name no file that the mirror has
    packaging/kernel.sh release 2>/dev/null && return
    as_root apt-get update -qq || true
    packaging/kernel.sh release || say "going on with the kernels in /boot"
}

# Without these programs everything else works, and their tests are skipped with a reason.
bpf_programs() {
    packaging/bpf.sh || say "going on without toa, proxy_protocol, fast_path, check_vip, trace and XDP"
}

virtual_environment() {
    local extra=lab stamp constraints=packaging/constraints.txt
    [ "$purpose" = demo ] || extra=dev
    stamp=.venv/.lvskeeper-$extra
    # A moved or copied checkout brings an environment that names its old place
    if [ "$(.venv/bin/python -c 'import sys; print(sys.prefix)' 2>/dev/null)" != "$PWD/.venv" ] ||
        [ "$(.venv/bin/python -VV)" != "$("$python" -VV)" ]; then
        "$python" -c 'import ensurepip' 2>/dev/null ||
            fail "$python cannot make a virtual environment" "apt install ${python##*/}-venv"
        say "making the virtual environment .venv with $python"
        "$python" -m venv --clear .venv
    fi
    [ "$purpose" = build ] && return # packaging/tree.sh installs the libraries of the package
    if [ ! -e "$stamp" ] || [ pyproject.toml -nt "$stamp" ] || [ $constraints -nt "$stamp" ]; then
        say "installing the Python packages (about a minute)"
        .venv/bin/python -m pip install --quiet --constraint $constraints pip
        .venv/bin/python -m pip install --quiet --constraint $constraints \
            --build-constraint $constraints --editable ".[$extra]"
        touch "$stamp"
        [ "$extra" = dev ] && touch .venv/.lvskeeper-lab
    fi
    # Compiled here once, rather than slowly in each emulated machine
    .venv/bin/python -m compileall -q lvskeeper tests >/dev/null || true
}

python=$(packaging/python.sh) # first, because nothing else is of use without it
if command -v apt-get >/dev/null && command -v dpkg-query >/dev/null; then
    debian_packages
    vm_kernel &
else
    other_system
fi
bpf_programs
virtual_environment
wait
