# shellcheck shell=sh
# Makes a signed kernel image whose initramfs has one changed file. DSI's hook refuses to build such an initramfs, so the file is
# in a second archive, which the kernel unpacks over the first.
# usage: changed.sh PATH COMMAND   COMMAND is a shell command that changes the copy of PATH, which it gets as $1
tree=$(mktemp -d)
cp --parents "$1" "$tree"
sh -ec "$2" sh "$tree$1"
(cd "$tree" && echo ".$1" | cpio --create --format=newc --quiet | zstd -q -1) >/tmp/changed.cpio
rm -r "$tree"
sh -e /src/qemu-tests/guest/secure-boot/image.sh /boot/initrd.img-* /tmp/changed.cpio
