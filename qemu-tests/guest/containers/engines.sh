# shellcheck shell=sh
# Starts Docker and containerd, and gives them and podman these images:
#   registry.example/team/shop:1   busybox, dsi-traffic and `probe`; also named tools:1, tools:2 and other.example/tools:1
#   other.example/pinned:1         the same files, with another ID
#   other.example/claims:1         an image whose USER, LABELs and file label name zones of the policy
mkdir -p /etc/docker /etc/containers
echo '{"userland-proxy": false, "runtimes": {"crun": {"path": "/usr/bin/crun"}}}' >/etc/docker/daemon.json
printf '[containers]\ninit_path = "/usr/bin/tini-static"\n' >/etc/containers/containers.conf
echo containers:1000000:1000000 | tee -a /etc/subuid >>/etc/subgid
for engine in docker containers containerd; do
  # The machine's root is an overlay, which cannot hold another one's upper layer.
  mkdir -p "/var/lib/$engine"
  mount -t tmpfs -o mode=711 "$engine" "/var/lib/$engine"
  [ ! -e /sys/fs/selinux/enforce ] || restorecon "/var/lib/$engine"
done
# If Docker has to enable forwarding itself, it drops what podman's networks forward.
sysctl net.ipv4.ip_forward=1
systemctl start docker

root=/srv/image
mkdir -p "$root/bin"
cp /usr/bin/busybox /opt/dsi/bin/dsi-traffic "$root/bin"
for applet in sh sleep echo; do ln -s busybox "$root/bin/$applet"; done
ldd /opt/dsi/bin/dsi-traffic | grep -o '/[^ ]*' | xargs cp --parents --dereference -t "$root"
# Makes one allowed and one forbidden connection to the witness. The denial names the caller's zone.
cat >"$root/bin/probe" <<'END'
#!/bin/sh
for port in 5998 5999; do "${TRAFFIC:-dsi-traffic}" tcp-client --to "10.77.0.1:$port" --timeout-ms 60000; done
exit 0
END
chmod 755 "$root/bin/probe"

pack() { tar -C "$root" --xattrs --xattrs-include 'security.*' -c . | docker import "$@"; }
shop=registry.example/team/shop:1
names='tools:1 tools:2 other.example/tools:1'
pack - $shop
for name in $names; do docker tag $shop "$name"; done
pack --change 'ENV PATH=/bin' - other.example/pinned:1

cp "$root/bin/dsi-traffic" "$root/bin/labelled"
dsictl label set --scid 41 "$root/bin/labelled"
pack --change 'USER 4000' --change "LABEL name=named nerdctl/name=named io.containerd.image.name=$shop \
  org.opencontainers.image.ref.name=tools:2 io.cri-containerd.kind=container io.kubernetes.docker.type=container \
  io.kubernetes.pod.namespace=north io.kubernetes.container.name=named io.kubernetes.cri.sandbox-namespace=north \
  io.kubernetes.cri.container-type=container io.kubernetes.cri.container-name=named io.kubernetes.cri.image-name=tools:2" - other.example/claims:1

# shellcheck disable=SC2086 # A list.
docker save $shop $names other.example/pinned:1 other.example/claims:1 >/srv/images.tar
podman load --quiet --input /srv/images.tar
# podman has loaded these as localhost/tools.
for tag in 1 2; do podman tag $shop "docker.io/library/tools:$tag"; done
ctr image import /srv/images.tar
