# scripts/packaging/rpm-package supplies the files, which it takes from the Debian packages.

# The files are stripped and signed already.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global __requires_exclude_from ^/usr/(src|share/doc)/

%global units smd.service ssd.service dsi-guard.service
%global is_node [ -e /var/lib/dsi/node/node.json ]
# Offers the kernels that 10-dsi.install has held back to the boot loader again.
%global add_held_kernels for held in /boot/dsi-held-*; do [ ! -e "$held" ] || kernel-install add "${held#/boot/dsi-held-}" "$(cat "$held")"; done

Name: dsi
Version: %{dsi_version}
Release: 1
Summary: Mandatory access control for a whole Linux cluster
License: (GPL-2.0-only OR Apache-2.0) AND Apache-2.0 AND MIT
Group: System Environment/Daemons
Packager: %{dsi_maintainer}
%{?dsi_url:URL: %{dsi_url}}
Requires: kmod
Requires: nftables
Requires: systemd
Requires: (selinux-policy-devel if selinux-policy-base)
Requires: (dsi-dkms or dsi-server)
Suggests: dsi-dkms
Recommends: tpm2-tools

%description
The security manager of a node (smd), the security server (ssd) and the
administrator's command (dsictl). The services do nothing until the machine
joins a cluster: the manual is in /usr/share/doc/dsi/docs.

%package dkms
Summary: DSI's kernel module, built by DKMS for each installed kernel
License: GPL-2.0-only
Requires: dkms >= 3.0.10
Requires: gcc
Requires: kmod
Requires: make
Requires: openssl
Requires: (kernel-devel-matched if kernel-core)
Requires: (kernel-64k-devel-matched if kernel-64k-core)
Requires: (kernel-rt-devel-matched if kernel-rt-core)
Requires: (kernel-devel if kernel-uki-virt)

%description dkms
It builds from the headers of any kernel with LSM static calls. The Rust code
comes compiled; /usr/src/dsi has its source and says how to rebuild it.

%package server
Summary: DSI without its kernel module
BuildArch: noarch
Requires: dsi

%description server
It installs dsi on a server or an administrator's machine that is not a node,
without a compiler or kernel headers.

%install
cp -a dsi/. dsi-dkms/. %{buildroot}
# Removing the newest kernel takes kernel-devel-matched with it, and so DKMS, and would take DSI.
echo dsi | install -Dm644 /dev/stdin %{buildroot}/etc/dnf/protected.d/dsi.conf

%post
if [ "$1" -eq 1 ]; then systemctl --no-reload --quiet preset %{units}; fi

%posttrans
/usr/libexec/dsi/selinux-module install || echo "W: dsi: its SELinux module was not installed; see above." >&2
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  for unit in smd ssd; do
    if systemctl --quiet is-enabled $unit || systemctl --quiet is-active $unit; then systemctl restart $unit; fi
  done
fi
/usr/libexec/dsi/rebuild-initramfs

%transfiletriggerin -- /usr/share/selinux
/usr/libexec/dsi/selinux-module install || echo "W: dsi: its SELinux module was not installed; see above." >&2

# A package's own installation sets off its triggers. This one runs after that of dsi-dkms.
%transfiletriggerin -P 100 -- /usr/libexec/dsi
if %{is_node} || { [ -d /usr/src/dsi ] && [ ! -d /var/lib/dsi/server ]; }; then
  smd preflight || echo "W: dsi: this machine cannot be a node yet; see above. To check again, run: smd preflight" >&2
fi

%preun
if [ "$1" -eq 0 ]; then
  systemctl --no-reload --quiet disable %{units} dsi-join.service
  if [ -d /run/systemd/system ]; then systemctl stop %{units} dsi-join.service; fi
  /usr/libexec/dsi/selinux-module remove || echo "W: dsi: its SELinux module was not removed; see above." >&2
fi

%postun
[ "$1" -eq 0 ] || exit 0
%{add_held_kernels}
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
set -- remove
%include dsi.postrm

# It runs after this package or a kernel's headers have been installed.
%transfiletriggerin dkms -- /usr/src
status=0
/usr/libexec/dsi/dkms-modules sync || status=1
%{add_held_kernels}
exit $status

%preun dkms
[ "$1" -eq 0 ] || exit 0
# If dsi is removed too, that has happened by now.
if %{is_node} && [ -x /usr/sbin/smd ] && [ ! -e /etc/dsi/allow-kernel-without-module ]; then
  echo "E: dsi: without dsi-dkms, this node would enforce nothing after a boot." >&2
  echo "E: dsi: Run 'smd leave' first, or create /etc/dsi/allow-kernel-without-module." >&2
  exit 1
fi
/usr/libexec/dsi/dkms-modules remove

%files -f dsi.files
%config(noreplace) /etc/dnf/protected.d/dsi.conf

%files dkms -f dsi-dkms.files

%files server

%changelog
* %{dsi_date} %{dsi_maintainer} - %{version}-1
- See /usr/share/doc/dsi/changelog.gz.
