# For systems with rpm. `make package` builds it, on the release that it is for.
# The tree is that of the Debian package (packaging/stage.sh).
%global interpreter %(%{_sourcedir}/packaging/python.sh)
%global step /usr/lib/lvskeeper/bin/package-step
%global drop_in /usr/lib/systemd/system/keepalived.service.d/lvskeeper.conf
%global protected /etc/dnf/protected.d/lvskeeper-keepalived.conf
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global __requires_exclude_from ^/usr/lib/lvskeeper/.*$
%global __provides_exclude_from ^/usr/lib/lvskeeper/.*$
Name: lvskeeper
Version: %(%{interpreter} %{_sourcedir}/packaging/version.py)
Release: 1%{?dist}
Summary: High availability for Linux Virtual Server
# packaging/copyright says which part has which
License: Apache-2.0 AND (Apache-2.0 OR GPL-2.0-or-later) AND 0BSD AND BSD-2-Clause AND BSD-3-Clause AND GPL-3.0-or-later WITH GCC-exception-3.1 AND ISC AND MIT AND PSF-2.0 AND Zlib
BuildRequires: binutils, clang, git-core, libbpf-devel, patchelf
Requires: %(%{_sourcedir}/packaging/rpm-needs.sh), iproute, kmod, nftables, pcre2, systemd
Requires(pre): systemd
Recommends: ca-certificates, conntrack-tools, ipvsadm, libbpf, logrotate, openssl

%description
A daemon in the style of keepalived: it reads keepalived.conf, checks the real
servers, keeps the kernel's IPVS tables as they ought to be, and moves virtual
addresses with VRRP. FULLNAT and SYNPROXY work on stock kernels.

%package keepalived
Summary: Run lvskeeper in the place of keepalived
BuildArch: noarch
Requires: lvskeeper >= %{version}, keepalived
Requires(pre): lvskeeper >= %{version}, keepalived
Requires(postun): lvskeeper, keepalived

%description keepalived
Replaces the program /usr/sbin/keepalived. Its unit, its files and the tools
that manage it stay as they are. Removing this package brings keepalived back.
The IPVS table and its connections stay both times.

%install
install -D -m 644 %{_sourcedir}/packaging/keepalived/unit.conf %{buildroot}%{drop_in}
# After a refused way back, dnf would still erase these packages' dependencies
install -d %{buildroot}/etc/dnf/protected.d
printf 'lvskeeper\nkeepalived\n' >%{buildroot}%{protected}
ZSH_FUNCTIONS=/usr/share/zsh/site-functions %{_sourcedir}/packaging/stage.sh %{buildroot}
install -d %{buildroot}/run/lvskeeper %{buildroot}/var/lib/lvskeeper %{buildroot}/var/log/lvskeeper

%pre
# Before there are files for it to own: the same words as in the package's sysusers.d
systemd-sysusers --replace=/usr/lib/sysusers.d/lvskeeper.conf - <<'END'
%(cat %{_sourcedir}/packaging/systemd/lvskeeper.sysusers)
END
if [ "$1" -gt 1 ]; then
    # rpm sets the modes again at each upgrade
    stat -c '%%a %%u:%%g %%n' /etc/lvskeeper /etc/lvskeeper/lvskeeper.conf >/run/lvskeeper-modes || :
fi

%post
if [ -e /run/lvskeeper-modes ]; then
    while read -r mode owner path; do
        [ -L "$path" ] || { chown "$owner" "$path"; chmod "$mode" "$path"; }
    done </run/lvskeeper-modes
    rm /run/lvskeeper-modes
fi
# The package ipvsadm keeps its own program: update-alternatives replaces no file
update-alternatives --install /usr/sbin/ipvsadm ipvsadm /usr/lib/lvskeeper/bin/ipvsadm 10 >/dev/null 2>&1 || :
if [ -d /run/systemd/system ]; then
    systemd-tmpfiles --create lvskeeper.conf || :
    systemctl daemon-reload
fi

%posttrans
/usr/lib/lvskeeper/bin/keep-libraries || :
if [ -d /run/systemd/system ]; then
    %{step} upgrade systemctl || :
    /usr/lib/lvskeeper/bin/keep-libraries || :
fi

%preun
# rpm goes on with a transaction in which the removal of lvskeeper-keepalived has failed
if [ "$1" = 0 ] && [ -e %{drop_in} ]; then
    echo "lvskeeper: it stays, because lvskeeper-keepalived is still installed" >&2
    exit 1
fi
if [ "$1" = 0 ]; then
    update-alternatives --remove ipvsadm /usr/lib/lvskeeper/bin/ipvsadm >/dev/null 2>&1 || :
fi
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl --quiet disable --now lvskeeper.service || :
    systemctl --quiet stop lvskeeper-bpf.socket || :
fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
fi
# There is no purge here: what is not configuration goes with the package
if [ "$1" = 0 ]; then
    rm -rf /usr/lib/lvskeeper /run/lvskeeper /run/lvskeeper-keepalived-* /var/log/lvskeeper \
        /var/lib/lvskeeper /var/lib/lvskeeper-keepalived-*
fi

%pre keepalived
[ "$1" = 1 ] || exit 0
%{step} examine-switch || exit
touch /run/lvskeeper-switch

# rpm cannot divert a file. This also runs after each upgrade of keepalived, before its restart.
%triggerin keepalived -- keepalived
if [ ! -L /usr/sbin/keepalived ]; then
    ln -f /usr/sbin/keepalived /usr/sbin/keepalived.distrib || exit
    ln -sf /usr/lib/lvskeeper/bin/keepalived /usr/sbin/keepalived
fi

%posttrans keepalived
[ ! -d /run/systemd/system ] || systemctl daemon-reload
if [ -e /run/lvskeeper-switch ]; then kind=first; else kind=upgrade; fi
rm -f /run/lvskeeper-switch
%{step} switch $kind || :

%preun keepalived
[ "$1" = 0 ] || exit 0
# Only a refused file (2) stops it: a broken lvskeeper must not block the way back.
%{step} examine-way-back || [ $? != 2 ]

%postun keepalived
[ "$1" = 0 ] || exit 0
[ ! -L /usr/sbin/keepalived ] || mv -f /usr/sbin/keepalived.distrib /usr/sbin/keepalived
! command -v restorecon >/dev/null || restorecon /usr/sbin/keepalived
[ -d /run/systemd/system ] || exit 0
# Before the reload, so that lvskeeper still stops with the settings of its drop-in
%{step} go-back || echo "lvskeeper: keepalived may not run yet: run 'systemctl restart keepalived'" >&2
rmdir /run/lvskeeper-is-keepalived.service 2>/dev/null
systemctl daemon-reload || :

%files keepalived
%dir /usr/lib/systemd/system/keepalived.service.d
%{drop_in}
%config %{protected}

%files
%attr(750,root,lvskeeper) %dir /etc/lvskeeper
%attr(640,root,lvskeeper) %config(noreplace) /etc/lvskeeper/lvskeeper.conf
%config(noreplace) /etc/default/lvskeeper
%config(noreplace) /etc/logrotate.d/lvskeeper
/usr/bin/lvskeeper
%dir /usr/lib/lvskeeper
/usr/lib/lvskeeper/bin
%dir /usr/lib/lvskeeper/python
%dir /usr/lib/lvskeeper/python/bin
# keep-libraries changes this link
%verify(not link mtime) /usr/lib/lvskeeper/python/bin/python
/usr/lib/lvskeeper/python/bin/python3.*
/usr/lib/lvskeeper/python/lib*
/usr/lib/lvskeeper/python/lvskeeper
/usr/lib/systemd/system/lvskeeper.service
/usr/lib/systemd/system/lvskeeper.service.wants
/usr/lib/systemd/system/lvskeeper-bpf.socket
/usr/lib/systemd/system/lvskeeper-bpf@.service
/usr/lib/sysusers.d/lvskeeper.conf
/usr/lib/tmpfiles.d/lvskeeper.conf
/usr/lib/modules-load.d/lvskeeper.conf
/usr/lib/firewalld/services/lvskeeper.xml
/usr/share/bash-completion/completions/lvskeeper
/usr/share/zsh/site-functions/_lvskeeper
/usr/share/fish/vendor_completions.d/lvskeeper.fish
/usr/share/man/man8/lvskeeper.8.gz
/usr/share/man/man5/lvskeeper.conf.5.gz
%doc /usr/share/doc/lvskeeper
%ghost %attr(755,lvskeeper,lvskeeper) %dir /run/lvskeeper
%attr(750,lvskeeper,lvskeeper) %dir /var/lib/lvskeeper
%attr(750,lvskeeper,lvskeeper) %dir /var/log/lvskeeper
