# For systems with rpm; build it on the release that it is for, from a clone with a .venv:
#   rpmbuild -bb --define "_sourcedir $PWD" packaging/lvskeeper.spec
# The tree is that of the Debian package (packaging/stage.sh).
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global __requires_exclude_from ^/usr/lib/lvskeeper/.*$
%global __provides_exclude_from ^/usr/lib/lvskeeper/.*$
Name: lvskeeper
Version: %(/usr/bin/python3 %{_sourcedir}/packaging/version.py)
Release: 1
Summary: High availability for Linux Virtual Server
License: Apache-2.0
Requires: python(abi) = %(/usr/bin/python3 -c 'import sys; print(*sys.version_info[:2], sep=".")'), iproute, kmod, nftables, pcre2, systemd
Requires(pre): systemd
Recommends: conntrack-tools, ipvsadm, libbpf, logrotate, openssl

%description
A daemon in the style of keepalived: it reads keepalived.conf, checks the real
servers, keeps the kernel's IPVS tables as they ought to be, and moves virtual
addresses with VRRP. FULLNAT and SYNPROXY work on stock kernels.

%install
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
%(cat %{_sourcedir}/packaging/upgrade/before-upgrade)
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
    # Version 0.1.0 may have pinned eBPF programs there. A link in that place is no mount.
    ! grep -q '^[^ ]* /run/lvskeeper/bpf ' /proc/mounts || umount --quiet /run/lvskeeper/bpf || :
    systemd-tmpfiles --create lvskeeper.conf || :
    systemctl daemon-reload
fi

%posttrans
/usr/lib/lvskeeper/bin/keep-libraries || :
if [ -d /run/systemd/system ]; then
    /usr/lib/lvskeeper/bin/package-step upgrade systemctl || :
    /usr/lib/lvskeeper/bin/keep-libraries || :
fi

%preun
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

%files
%attr(750,root,lvskeeper) %dir /etc/lvskeeper
%attr(640,root,lvskeeper) %config(noreplace) /etc/lvskeeper/lvskeeper.conf
%config(noreplace) /etc/default/lvskeeper
%config(noreplace) /etc/logrotate.d/lvskeeper
/usr/bin/lvskeeper
/usr/lib/lvskeeper
/usr/lib/systemd/system/lvskeeper.service
/usr/lib/systemd/system/lvskeeper.service.wants
/usr/lib/systemd/system/lvskeeper-bpf.socket
/usr/lib/systemd/system/lvskeeper-bpf@.service
/usr/lib/sysusers.d/lvskeeper.conf
/usr/lib/tmpfiles.d/lvskeeper.conf
/usr/lib/modules-load.d/lvskeeper.conf
/usr/share/bash-completion/completions/lvskeeper
/usr/share/zsh/site-functions/_lvskeeper
/usr/share/fish/vendor_completions.d/lvskeeper.fish
/usr/share/man/man8/lvskeeper.8.gz
/usr/share/man/man5/lvskeeper.conf.5.gz
%doc /usr/share/doc/lvskeeper
%ghost %attr(755,lvskeeper,lvskeeper) %dir /run/lvskeeper
%attr(750,lvskeeper,lvskeeper) %dir /var/lib/lvskeeper
%attr(750,lvskeeper,lvskeeper) %dir /var/log/lvskeeper
