#!/bin/bash
# dracut module: adds dsm.ko, smd and the boot policy, if /etc/dsi/boot exists (docs/integrations/trusted-boot.md).
# dracut ignores what these functions return, so a failure exits, which keeps the previous image.
# shellcheck disable=SC2034,SC2154

# A crash kernel runs no services, and may need the network to save its dump. A held kernel has no module, and gets a new
# initramfs when it is released.
check() { [ -d /etc/dsi/boot ] && [ -z "${IN_KDUMP:-}" ] && [ ! -e "/boot/dsi-held-$kernel" ]; }

# Under systemd, dracut-systemd runs the hooks.
depends() { if dracut_module_included systemd; then echo base dracut-systemd; else echo base; fi; }

install() {
  local files kind name
  files=$(/usr/libexec/dsi/initramfs-files "$kernel") || exit 1
  while read -r kind name; do
    case $kind in
      # A host-only image would leave out a module that is not loaded now.
      module) hostonly='' instmods -c "$name" ;;
      program) inst_binary "$name" ;;
      file) inst_simple "$name" ;;
      empty) touch "$initdir$name" ;;
    esac || exit 1
  done <<<"$files"
  inst_multiple modprobe mkdir sleep || exit 1
  inst_script "$moddir/00-dsi" /usr/libexec/dsi/00-dsi || exit 1
  # The first hook, before udev finds disks and network devices.
  inst_hook cmdline 00 "$moddir/dsi.sh" || exit 1
  # A changed smd would no longer match its signature.
  do_strip=no
}
