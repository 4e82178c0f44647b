# shellcheck shell=sh
# QEMU loads this machine's kernel. Installs empty packages in place of Debian's for that kernel and its metapackage.
# usage: kernel-packages.sh RELEASE FLAVOUR
work=$(mktemp -d)
mkdir -p "$work/package/DEBIAN"
chmod 755 "$work/package/DEBIAN"
for name in "$1" "$2"; do
  printf 'Package: linux-image-%s\nVersion: 1\nArchitecture: all\nMaintainer: Tests\nDescription: empty\n' "$name" >"$work/package/DEBIAN/control"
  dpkg-deb -Znone --build "$work/package" "$work"
done
dpkg --install "$work"/*.deb
rm -r "$work"
