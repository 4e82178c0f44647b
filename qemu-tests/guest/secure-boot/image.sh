# shellcheck shell=sh
# Signs the kernel, its command line and the initramfs files that are named as arguments as one unified kernel image, and puts it
# on a new EFI system partition, where Debian's shim starts it.
# The first lines of the command line suit an emulated processor; see harness/src/vm.rs.
cmdline='console=ttyS0 loglevel=7 printk.devkmsg=on mitigations=off random.trust_cpu=on no_timer_check tsc=reliable
  rcupdate.rcu_cpu_stall_timeout=120 watchdog_thresh=60 sysctl.kernel.hung_task_timeout_secs=600 norandmaps cryptomgr.notests
  systemd.show_status=0 systemd.log_target=journal net.ifnames=0 root=LABEL=root rw fsck.mode=skip'
for file; do
  set -- "$@" --initrd "$file"
  shift
done
cd /opt/firmware || exit
ukify build --linux /boot/vmlinuz-* --uname "$(ls /usr/lib/modules)" "$@" --cmdline "$(echo "$cmdline" | xargs)" \
  --secureboot-private-key /root/signing.key --secureboot-certificate /root/signing.pem --no-sign-kernel \
  --output linux.efi
rm -f esp.img
mformat -C -i esp.img -F -T 262144 -c 1 ::
mmd -i esp.img ::EFI ::EFI/BOOT
mcopy -i esp.img usr/lib/shim/shimx64.efi.signed ::EFI/BOOT/BOOTX64.EFI
# The name of the program that shim starts.
mcopy -i esp.img linux.efi ::EFI/BOOT/grubx64.efi
