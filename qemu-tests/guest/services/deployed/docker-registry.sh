# shellcheck shell=sh disable=SC2034,SC2154
# The container registry, in Go, from Debian.
user=docker-registry port=5000 data=/var/lib/docker-registry

set_up() {
  cat >/etc/docker/registry/config.yml <<END
version: 0.1
storage: {filesystem: {rootdirectory: $data}}
http:
  addr: :$port
  tls: {certificate: $live/docker-registry/fullchain.pem, key: $live/docker-registry/privkey.pem}
END
}

use() {
  blobs=https://localhost:$port/v2/shop$stamp/blobs
  digest=sha256:$(printf %s "$stamp" | sha256sum | cut -c1-64)
  upload=$(curl -fsSk -X POST -o /dev/null -w '%header{location}' "$blobs/uploads/") &&
    curl -fsSk -X PUT -H 'Content-Type: application/octet-stream' -d "$stamp" "$upload&digest=$digest" &&
    curl -fsSk "$blobs/$digest" | grep "$stamp"
}
