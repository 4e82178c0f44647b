# shellcheck shell=sh
# Serves DHCP, the boot files, cloud-init's data and the image at /mnt/root. The token for new machines is in /root/web.token.
mkdir -p /srv/boot
cd /srv/boot || exit
ln -s /mnt/root/boot/vmlinuz /mnt/root/boot/initrd.img .

# See harness/src/vm.rs.
common='console=ttyS0 loglevel=7 printk.devkmsg=on panic=-1 mitigations=off random.trust_cpu=on no_timer_check tsc=reliable'
common="$common rcupdate.rcu_cpu_stall_timeout=120 watchdog_thresh=60 sysctl.kernel.hung_task_timeout_secs=600 norandmaps"
common="$common cryptomgr.notests systemd.show_status=0 systemd.log_target=journal net.ifnames=0 fsck.mode=skip"
boot() { printf '#!ipxe\nkernel http://10.77.0.1/vmlinuz %s %s\ninitrd http://10.77.0.1/initrd.img\nboot\n' "$common" "$1"; }
boot 'root=LABEL=root rw ds=nocloud;s=http://10.77.0.1/' >colby.ipxe
boot 'root=/dev/nfs nfsroot=10.77.0.1:/mnt/root ip=dhcp overlayroot=tmpfs systemd.mask=systemd-networkd-wait-online.service' >cork.ipxe

printf 'instance-id: i-1\nlocal-hostname: cloud\n' >meta-data
: >vendor-data
cat >user-data <<END
#cloud-config
bootcmd:
  - mkdir -p /etc/dsi && (umask 077 && echo $(cat /root/web.token) >/etc/dsi/join.token)
END
install -D -m 600 /root/web.token /mnt/root/etc/dsi/join.token

echo '/mnt/root 10.77.0.0/24(ro,no_root_squash,no_subtree_check)' >/etc/exports
systemctl start nfs-server
busybox httpd -h /srv/boot
dnsmasq --port=0 --dhcp-leasefile=/run/leases --dhcp-range=10.77.0.0,static --enable-tftp --tftp-root=/srv/boot \
  --dhcp-host=52:54:00:77:00:02,set:colby,10.77.0.2 --dhcp-boot=tag:colby,colby.ipxe \
  --dhcp-host=52:54:00:77:00:03,set:cork,10.77.0.3,diskless,2m --dhcp-boot=tag:cork,cork.ipxe
