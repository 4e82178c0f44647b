# A Debian kernel, packaged with the names and scripts of Enterprise Linux's (scripts/guests/rpm-root).
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w1.zstdio

Name: kernel-core
Version: %(echo %{uname} | cut -d+ -f1)
Release: 1
Summary: The kernel
License: GPL-2.0-only
AutoReqProv: no
Provides: installonlypkg(kernel)
%description
%{summary}

%package -n kernel-devel
Summary: The kernel's headers
AutoReqProv: no
Provides: installonlypkg(kernel)
%description -n kernel-devel
%{summary}

%package -n kernel-devel-matched
Summary: The kernel together with its headers
Requires: kernel-core = %{version}-1, kernel-devel = %{version}-1
%description -n kernel-devel-matched
%{summary}

%install
mkdir %{buildroot}/usr -p
cp -a usr/lib usr/src %{buildroot}/usr
cp boot/vmlinuz-%{uname} %{buildroot}/usr/lib/modules/%{uname}/vmlinuz

%posttrans
kernel-install add %{uname} /lib/modules/%{uname}/vmlinuz

%preun
kernel-install remove %{uname}

%files
/usr/lib/modules/%{uname}

%files -n kernel-devel
/usr/src/*
/usr/lib/linux-kbuild-*

%files -n kernel-devel-matched
