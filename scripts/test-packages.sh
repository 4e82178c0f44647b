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
  for name; do quiet "$log" gpg --batch --passphrase '' --quick-generate-key "$name@example.org" ed25519 sign never; done
}
