# shellcheck shell=sh
# Configures the machine colby before DSI is installed: its name, the tests' agent, a service, the early sender, and settings
# that suit an emulated processor.
here=/src/qemu-tests/guest
sh -e $here/services/system.sh
rm /etc/modprobe.d/log-every-denial.conf
echo colby >/etc/hostname
echo '127.0.0.1 localhost colby' >/etc/hosts
cp $here/dsi-agent.service /etc/systemd/system/
printf '[Service]\nExecStart=/opt/dsi/bin/dsi-traffic udp-server --bind 0.0.0.0:7010\n' >/etc/systemd/system/answer.service
systemctl --quiet add-wants multi-user.target dsi-agent.service
systemctl --quiet mask getty.target ldconfig.service systemd-journal-catalog-update.service modprobe@.service \
  systemd-udev-trigger.service systemd-hwdb-update.service systemd-pcrmachine.service systemd-pcrphase.service \
  systemd-pcrphase-sysinit.service systemd-tpm2-setup.service systemd-tpm2-setup-early.service \
  systemd-logind.service systemd-binfmt.service dev-hugepages.mount dev-mqueue.mount sys-kernel-debug.mount \
  sys-kernel-tracing.mount sys-fs-fuse-connections.mount 2>/dev/null

cd /etc/initramfs-tools || exit
printf 'MODULES=list\nCOMPRESS=zstd\nCOMPRESSLEVEL=1\nRESUME=none\n' >conf.d/quick
echo virtio_blk >>modules
install $here/secure-boot/sender-hook hooks/sender
# Scripts without prerequisites run in the order of their names.
install $here/secure-boot/sender scripts/init-top/00-sender
