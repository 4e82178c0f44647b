# What the tests of the packages share. Sourced after lib.sh.
# shellcheck shell=bash disable=SC2154

# repack PACKAGE OUTPUT SCRIPT: writes an uncompressed copy, changed by a shell script that runs in the unpacked package.
repack() {
  local tree
  tree=$(mktemp -d)
  dpkg-deb --raw-extract "$1" "$tree/package"
  (cd "$tree/package" && eval "$3")
  rm -f "$tree/package/DEBIAN/md5sums"
  dpkg-deb -Znone --build "$tree/package" "$2" >/dev/null
  rm -rf "$tree"
}

# later_dkms PACKAGE OUTPUT NUMBER [SCRIPT]: a copy of dsi-dkms with a later version.
later_dkms() {
  repack "$1" "$2" "sed -i '/^Version: /s/\$/.$3/' DEBIAN/control
    sed -i '/^PACKAGE_VERSION=/s/\$/.$3/' usr/src/dsi/dkms.conf
    ${4:-}"
}

# make_keys LOG NAME...: a temporary keyring with a key NAME@example.org for each name. Sets REPO_KEY to the first.
make_keys() {
  local log=$1 name
  shift
  # A short path, for gpg-agent's socket.
  GNUPGHOME=$(mktemp -d)
  export GNUPGHOME REPO_KEY=$1@example.org
  trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
  install_missing gpg gpg-agent
  for name; do quiet "$log" gpg --batch --passphrase '' --quick-generate-key "$name@example.org" "${key_type:-ed25519}" sign never; done
}

# make_machine_base DIRECTORY PACKAGES
make_machine_base() {
  [ ! -d "$1" ] || return 0
  say "making the root of a Debian machine for DKMS (about two minutes)"
  rm -rf "$1.new"
  bootstrap "$cache/log/dkms-root.log" --variant=apt --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/locale/*' \
    --include="$2" trixie "$1.new" "deb $(host_mirror) trixie main"
  mv "$1.new" "$1"
}

# machine_root ROOT PACKAGE...: makes the root of a Debian 13 machine with GRUB, a compiler and these packages, but no kernel.
machine_root() {
  local root=$1 packages base
  shift
  packages=$({ grep -v '^#' "$repo_root/qemu-tests/guest/dkms/packages" && printf '%s\n' "$@"; } | sort | paste -sd,)
  base=$cache/dkms-root-$(digest "$packages" "$(declare -f make_machine_base)")
  locked dkms-root make_machine_base "$base" "$packages"
  rm -rf "$root"
  cp -a --reflink=auto "$base" "$root"
  quiet "$root.log" in_root "$root" sh -e /src/qemu-tests/guest/dkms/system.sh
}

# pretend_to_run ROOT RELEASE: makes `uname -r` print that release in the root.
pretend_to_run() {
  in_root "$1" dpkg-divert --quiet --rename --add /usr/bin/uname 2>/dev/null
  printf '#!/bin/sh\nif [ "$*" = -r ]; then echo %s; else exec uname.distrib "$@"; fi\n' "$2" | install /dev/stdin "$1/usr/bin/uname"
}

# broken_for RELEASE: a script for later_dkms, after which the module does not build for that kernel.
broken_for() { echo "sed -i '1a \$(if \$(filter $1,\$(KERNELRELEASE)),\$(error broken on purpose))' usr/src/dsi/Kbuild"; }

# in_twin TEST: runs it on a copy of the machine.
in_twin() {
  local twin=$root-twin
  cp -a "$root" "$twin"
  root=$twin "$@"
  rm -rf "$twin"
}

# later_rpms ROOT NUMBER [SCRIPT]: writes a later version of the RPM packages into the root's /srv/later. SCRIPT changes dsi-dkms.
later_rpms() {
  local pool=$1/srv/dsi/pool/trixie later=$1/srv/later
  mkdir -p "$later"
  repack "$pool"/dsi_*.deb "$later/dsi.deb" "sed -i '/^Version: /s/\$/.$2/' DEBIAN/control"
  later_dkms "$pool"/dsi-dkms_*.deb "$later/dsi-dkms.deb" "${@:2}"
  "$repo_root/scripts/packaging/rpm-package" --test "$later" "$later"/*.deb >/dev/null
  rm "$later"/*.deb "$later"/dsi-server-*.rpm
}

# calls_in chroot|container|booted CMD...: runs it in the root, with the /sys and /run of a node that enforces, and with a /proc as
# in that place. Succeeds if it calls a program that changes the kernel. Those are replaced by mocks for good, so use a twin.
calls_in() {
  local program
  for program in ip modprobe nft rmmod; do
    rm -f "$root"/usr/{bin,sbin}/$program
    # shellcheck disable=SC2016
    printf '#!/bin/sh\necho %s "$@" >>/calls\n[ "${2:-}" != rule ]\n' $program | install /dev/stdin "$root/usr/sbin/$program"
  done
  # In a chroot, systemctl ignores `is-active`, and succeeds.
  ln -sf true "$root/usr/bin/systemctl"
  : >"$root/calls"
  # shellcheck disable=SC2016
  in_root "$root" unshare --net sh -ec '
    mount -t proc proc /mnt
    for directory in /proc /sys /run; do mount -t tmpfs mock $directory; done
    mkdir -p /proc/1 /proc/self/ns /run/dsi /run/systemd/system
    [ -n "$0" ] || mkdir -p /sys/module/dsm
    touch /run/dsi/perimeter /run/dsi/tunnel /run/dsi/kube-proxy
    ln -s /mnt/self/fd /proc/self/fd
    if [ "$1" = chroot ]; then ln -s /srv /proc/1/root; else ln -s / /proc/1/root; fi
    if [ "$1" = container ]; then number=4026532000; else number=4026531836; fi
    ln -s "pid:[$number]" /proc/self/ns/pid
    shift
    exec "$@"' "${unloaded:-}" "$@" || { echo 'the command failed' && return; }
  grep . "$root/calls"
}

# test_host_is_left_alone INSTALL REMOVE: shell commands that install the running kernel's module again, and that remove dsi.
test_host_is_left_alone() {
  local place
  for place in chroot container; do
    expect fail "in a $place, the host's module is not replaced" 'chroot or a container' calls_in $place sh -c "$1"
  done
  unloaded=yes expect fail 'nor is one loaded' '' calls_in chroot sh -c "$1"
  expect pass 'on a booted machine, it is replaced' 'modprobe dsm_next' calls_in booted sh -c "$1"
  unloaded=yes expect pass 'or loaded' 'modprobe ' calls_in booted sh -c "$1"
  for place in chroot container; do
    in_twin expect fail "in a $place, removal leaves the host's network alone" '' calls_in $place sh -c "$2"
  done
  expect pass 'on a booted machine, it deletes the tunnel' 'ip link delete dsi0' calls_in booted sh -c "$2"
}
