# The package for real servers, on systems with rpm. `make package` builds it.
# The tree is that of the Debian package (packaging/toa-stage.sh).
%global interpreter %(%{_sourcedir}/packaging/python.sh)
%global debug_package %{nil}
%global _build_id_links none
%global __os_install_post %{nil}
Name: lvskeeper-toa
Version: %(%{interpreter} %{_sourcedir}/packaging/version.py)
Release: 1%{?dist}
Summary: Client addresses for real servers behind FULLNAT
# packaging/copyright says which part has which
License: Apache-2.0 AND (Apache-2.0 OR GPL-2.0-or-later) AND GPL-3.0-or-later WITH GCC-exception-3.1 AND MIT AND PSF-2.0
AutoReqProv: no
BuildRequires: binutils, clang, git-core, libbpf-devel, patchelf
Requires: %(%{_sourcedir}/packaging/rpm-needs.sh packaging/toa/lvskeeper-toa)
Requires: (libbpf.so.1()(64bit) or libbpf.so.1)

%description
A director with FULLNAT hides the clients' addresses from its real servers, and
sends them as a TCP option. This package lets unchanged applications see them.
It uses eBPF and replaces the kernel module toa.ko.

%install
%{_sourcedir}/packaging/toa-stage.sh %{buildroot}

%post
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
fi

%posttrans
# An upgrade: the new programs take the place of the old ones, and open connections keep their client
if [ -d /run/systemd/system ] && systemctl --quiet is-active lvskeeper-toa.service; then
    systemctl reload lvskeeper-toa.service || :
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl --quiet disable --now lvskeeper-toa.service || :
fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
fi

%files
%config(noreplace) /etc/default/lvskeeper-toa
/usr/bin/lvskeeper-toa
/usr/lib/lvskeeper-toa
/usr/lib/systemd/system/lvskeeper-toa.service
/usr/share/man/man8/lvskeeper-toa.8.gz
%doc /usr/share/doc/lvskeeper-toa
