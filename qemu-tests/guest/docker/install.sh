# shellcheck shell=sh
# Starts Docker with IPv6, and makes the image `traffic` and the network `shop`. Both machines use the same subnets.
# usage: install.sh true|false   whether Docker uses its userland proxy, as it does by default
mkdir -p /etc/docker /var/lib/docker
cat >/etc/docker/daemon.json <<END
{"userland-proxy": $1, "live-restore": true,
 "ipv6": true, "fixed-cidr-v6": "fd00:17::/64", "ip6tables": true, "experimental": true}
END
# The machine's root is an overlay, which cannot hold another one's upper layer.
mount -t tmpfs docker /var/lib/docker
systemctl start docker

image=$(mktemp -d)
mkdir "$image/bin"
cp /usr/bin/busybox /opt/dsi/bin/dsi-traffic "$image/bin"
ln -s busybox "$image/bin/sh"
ldd /opt/dsi/bin/dsi-traffic | grep -o '/[^ ]*' | xargs cp --parents --dereference -t "$image"
tar -C "$image" -c . | docker import - traffic
docker network create --ipv6 --subnet 172.18.0.0/16 --subnet fd00:18::/64 shop
