# shellcheck shell=sh
# Makes the machine's programs use one resolver, which asks gateway. For docker and podman, starts a container `app-ENGINE`
# that has the machine's programs.
# usage: use-resolver.sh glibc|stub|nss|unbound|dnsmasq|docker|podman|zone
systemctl stop systemd-resolved unbound
pkill dnsmasq || true
sed -i 's/^hosts:.*/hosts: files dns/' /etc/nsswitch.conf
server=10.77.0.3

container() {
  mkdir -p "$2"
  mount -t tmpfs engine "$2"
  sysctl net.ipv4.ip_forward=1
  [ "$1" = podman ] || systemctl start docker
  root=$(mktemp -d)
  mkdir "$root/tmp"
  cp -a /bin /lib /lib64 /sbin "$root"
  tar -C "$root" -c . | "$1" import - programs
  "$1" network create shop
  "$1" run --detach --name "app-$1" --network shop --volume /usr:/usr:ro --volume /etc/alternatives:/etc/alternatives:ro \
    --volume /etc/java-21-openjdk:/etc/java-21-openjdk:ro --volume /etc/apt:/etc/apt:ro programs sleep infinity
}

case $1 in
  stub | nss)
    mkdir -p /etc/systemd/resolved.conf.d
    printf '[Resolve]\nDNS=%s\nLLMNR=no\nMulticastDNS=no\n' $server >/etc/systemd/resolved.conf.d/gateway.conf
    server=127.0.0.53
    echo "nameserver $server" >/etc/resolv.conf
    systemctl start systemd-resolved
    [ "$1" = stub ] || sed -i 's/^hosts:.*/hosts: files resolve/' /etc/nsswitch.conf
    ;;
  unbound)
    printf 'server:\n  module-config: iterator\n  interface: 0.0.0.0\n  access-control: 0.0.0.0/0 allow\n' >/etc/unbound/unbound.conf
    printf 'stub-zone:\n  name: %s\n  stub-addr: 10.77.0.3\n' example.com example.net >>/etc/unbound/unbound.conf
    systemctl start unbound
    server=127.0.0.1
    ;;
  dnsmasq)
    dnsmasq --no-resolv --server=$server --listen-address=127.0.0.1 --bind-interfaces
    server=127.0.0.1
    ;;
  zone) server=10.77.0.2 ;;
esac
printf 'nameserver %s\noptions timeout:30\n' $server >/etc/resolv.conf

case $1 in
  docker) container docker /var/lib/docker ;;
  podman) container podman /var/lib/containers ;;
esac
