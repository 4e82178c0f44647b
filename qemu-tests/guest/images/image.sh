# shellcheck shell=sh
# Turns a Debian root into an image, in a chroot: DSI, two services that know nothing of it, and settings for the tests.
# usage: image.sh RELEASE
here=/src/qemu-tests/guest
sh -e $here/services/system.sh
dpkg --install /tmp/*.deb
rm /tmp/*.deb /etc/hostname
echo '127.0.0.1 localhost' >/etc/hosts

cd /etc/systemd/system || exit
cp $here/dsi-agent.service .
echo hello >/srv/index.html
printf '[Service]\nExecStart=busybox httpd -f -p 8000 -h /srv\n' >db.service
cat >shop.service <<'END'
[Unit]
After=db.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=test -e /run/dsi/policy-in-force
ExecStart=curl -fsS --retry 9 --retry-all-errors --max-time 30 http://10.77.0.2:8000/
END
systemctl --quiet add-wants multi-user.target dsi-agent.service db.service shop.service
systemctl --quiet mask getty.target ldconfig.service systemd-journal-catalog-update.service modprobe@.service \
  systemd-hwdb-update.service systemd-logind.service systemd-binfmt.service 2>/dev/null
systemctl --quiet enable systemd-networkd
# It would have networkd take the address of an NFS root away, to request it again.
systemctl --quiet disable systemd-network-generator
cat >/etc/systemd/network/10-boot.network <<'END'
[Match]
Type=ether
Kind=!*
KernelCommandLine=root=/dev/nfs
[Network]
DHCP=ipv4
KeepConfiguration=yes
[DHCPv4]
ClientIdentifier=mac
END
echo 'ssh_genkeytypes: []' >/etc/cloud/cloud.cfg.d/no-ssh.cfg
smd reset

printf 'MODULES=list\nCOMPRESS=zstd\nCOMPRESSLEVEL=1\nRESUME=none\n' >/etc/initramfs-tools/conf.d/quick
printf '%s\n' virtio_pci virtio_blk virtio_net virtio_console crc32c_generic ext4 nfsv3 overlay >>/etc/initramfs-tools/modules
mkinitramfs -o /boot/initrd.img "$1"
cp "/boot/vmlinuz-$1" /boot/vmlinuz
