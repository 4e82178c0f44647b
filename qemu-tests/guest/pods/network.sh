# shellcheck shell=sh
# Imitates a network plugin and kube-proxy on node INDEX of three. Each node has the pods `client` and `db`.
# usage: network.sh KIND INDEX up | down | pod NAME IPV4 IPV6 | plugin
#   flannel   a bridge, and VXLAN between the nodes' ranges
#   vxlan     Calico: a route for each pod, and VXLAN between blocks
#   ipip      the same with IPIP, which carries only IPv4
#   routed    the same with the routes that BGP would set
#   subnet    Amazon's: pods have addresses of the nodes' subnet. The nodes answer ARP in place of its router.
# Pod N (client: 2, db: 3) of node I has 10.244.I.N and fd44:I::N, or else 10.77.0.1IN and fd77::1IN.
# 10.96.0.I and fd96::I are the Services of db on node I, and 3000I is its node port.
# `plugin` replaces the network for a real kubelet instead, whose pods the CNI plugin `bridge` or `ptp` connects.
kind=$1 index=$2 command=$3
mtu=1500
case $kind in flannel | vxlan) mtu=1430 ;; ipip) mtu=1480 ;; esac
uplink=eth0

v4() { if [ "$kind" = subnet ]; then echo "10.77.0.1$1$2"; else echo "10.244.$1.$2"; fi; }
v6() { if [ "$kind" = subnet ]; then echo "fd77::1$1$2"; else echo "fd44:$1::$2"; fi; }

# pod NAME IPV4 IPV6
pod() {
  ip netns add "$1"
  ip link add "cali$1" address ee:ee:ee:ee:ee:ee mtu $mtu up type veth peer name eth0 mtu $mtu netns "$1"
  if [ "$kind" = flannel ]; then
    ip link set "cali$1" address "02:00:00:00:01:0${2##*.}" master cni0
    inside="addr add $2/24 dev eth0
      addr add $3/64 dev eth0 nodad
      route add default via 10.244.$index.1
      route add default via fd44:$index::1"
  else
    ip -batch - <<END
addr add fe80::1/64 dev cali$1 nodad
route replace $2 dev cali$1 scope link
route replace $3 dev cali$1
END
    inside="addr add $2/32 dev eth0
      addr add $3/128 dev eth0 nodad
      neigh add 169.254.1.1 lladdr ee:ee:ee:ee:ee:ee dev eth0
      route add 169.254.1.1 dev eth0 scope link
      route add default via 169.254.1.1
      route add default via fe80::1 dev eth0"
  fi
  printf 'link set lo up\nlink set eth0 up\n%s\n' "$inside" | ip -n "$1" -batch -
  if [ "$kind" = subnet ]; then
    ip neigh add proxy "$2" dev "$uplink"
    ip neigh add proxy "$3" dev "$uplink"
  fi
}

between_nodes() {
  case $kind in
    flannel | vxlan)
      own=$([ "$kind" = flannel ] && echo 0 || echo 1)
      echo "link add overlay address 02:00:00:00:00:0$index mtu $mtu up type vxlan id 1 local 10.77.0.$index dstport 4789 nolearning"
      echo "addr add 10.244.$index.$own/32 dev overlay"
      echo "addr add fd44:$index::$own/128 dev overlay nodad"
      ;;
    ipip) printf 'link set tunl0 mtu %s up\naddr add 10.244.%s.1/32 dev tunl0\n' $mtu "$index" ;;
    subnet) return ;;
  esac
  if [ "$kind" = flannel ]; then
    printf 'link add cni0 mtu %s up type bridge\naddr add 10.244.%s.1/24 dev cni0\naddr add fd44:%s::1/64 dev cni0 nodad\n' $mtu "$index" "$index"
  else
    echo "route add blackhole 10.244.$index.0/24 proto bird"
  fi
  for peer in $(echo 1 2 3 | tr -d "$index"); do
    via4="10.77.0.$peer" via6="fd77::$peer"
    case $kind in
      flannel | vxlan)
        for next in "10.244.$peer.$own" "fd44:$peer::$own"; do echo "neigh add $next lladdr 02:00:00:00:00:0$peer dev overlay"; done
        via4="10.244.$peer.$own dev overlay onlink" via6="fd44:$peer::$own dev overlay onlink"
        ;;
      ipip) via4="$via4 dev tunl0 onlink" ;;
    esac
    echo "route add 10.244.$peer.0/24 via $via4 proto bird"
    echo "route add fd44:$peer::/64 via $via6 proto bird"
  done
}

# Node 1 has kube-proxy's iptables mode, node 2 nftables, and node 3 IPVS. A node port masquerades, by the mark 0x4000.
services() {
  [ "$index" != 3 ] || ip link add kube-ipvs0 type dummy
  for server in 1 2 3; do
    for protocol in tcp udp; do
      translate ip "10.96.0.$server" "10.77.0.$index" "$(v4 $server 3)"
      translate ip6 "fd96::$server" "fd77::$index" "$(v6 $server 3)"
    done
  done >/run/rules
  case $index in
    1) for it in ip ip6; do { echo '*nat'; sed -n "s/^$it //p" /run/rules; echo COMMIT; } | "${it}tables-restore"; done ;;
    2) nft "add table inet proxy; add chain inet proxy arrive { type nat hook prerouting priority dstnat; }" && nft -f /run/rules ;;
    3)
      ipvsadm --restore </run/rules
      for n in 1 2 3; do printf 'addr add %s dev kube-ipvs0\n' "10.96.0.$n" "fd96::$n"; done | ip -batch -
      sysctl -qw net.ipv4.vs.conntrack=1
      ;;
  esac
  nft -f - <<END
table inet proxy {
  chain marks { type filter hook prerouting priority mangle; fib daddr type local meta l4proto { tcp, udp } th dport 30001-30003 mark set mark or 0x4000; }
  chain leave { type nat hook postrouting priority srcnat; mark and 0x4000 != 0 mark set mark xor 0x4000 masquerade; }
}
END
}

# translate FAMILY SERVICE NODE POD
translate() {
  wrap() { case $1 in *:*) echo "[$1]" ;; *) echo "$1" ;; esac; }
  for front in "$2 80" "$3 3000$server"; do
    address=${front% *} port=${front#* }
    case $index in
      1) echo "$1 -A PREROUTING -d $address -p $protocol --dport $port -j DNAT --to-destination $(wrap "$4"):5432" ;;
      2) echo "add rule inet proxy arrive $1 daddr $address $protocol dport $port dnat $1 to $(wrap "$4"):5432" ;;
      3)
        echo "-A --$protocol-service $(wrap "$address"):$port -s rr"
        echo "-a --$protocol-service $(wrap "$address"):$port -r $(wrap "$4"):5432 -m"
        ;;
    esac
  done
}

connect_nodes() {
  sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 "net.ipv6.conf.$uplink.proxy_ndp=1" \
    "net.ipv4.conf.$uplink.send_redirects=0" net.ipv4.conf.all.send_redirects=0
  case $kind in ipip) modprobe ipip ;; flannel) modprobe br_netfilter ;; esac
  between_nodes | ip -batch -
  for peer in $(echo 1 2 3 | tr -d "$index"); do
    [ ! -e /sys/class/net/overlay ] || bridge fdb add "02:00:00:00:00:0$peer" dev overlay dst "10.77.0.$peer"
  done
}

disconnect_nodes() {
  for device in overlay cni0; do [ ! -e /sys/class/net/$device ] || ip link del $device; done
  [ ! -e /sys/class/net/tunl0 ] || ip addr flush dev tunl0
  for family in -4 -6; do ip $family route flush proto bird && ip $family neigh flush proxy; done
}

case $command in
  up)
    connect_nodes
    pod client "$(v4 "$index" 2)" "$(v6 "$index" 2)"
    pod db "$(v4 "$index" 3)" "$(v6 "$index" 3)"
    services
    ;;
  down)
    for name in $(ip netns list | cut -d ' ' -f 1); do
      ip netns pids "$name" | xargs -r kill
      [ ! -e "/sys/class/net/cali$name" ] || ip link del "cali$name"
      ip netns del "$name"
    done
    disconnect_nodes
    [ ! -e /sys/class/net/kube-ipvs0 ] || ip link del kube-ipvs0
    nft 'add table inet proxy; delete table inet proxy'
    case $index in 1) iptables -t nat -F && ip6tables -t nat -F ;; 3) ipvsadm --clear ;; esac
    conntrack -F 2>/dev/null || true
    ;;
  pod) pod "$4" "$5" "$6" ;;
  plugin)
    ip addr replace "fd77::$index/64" dev $uplink nodad
    disconnect_nodes
    connect_nodes
    plugin='"type": "ptp"' range="\"subnet\": \"10.244.$index.0/24\", \"gateway\": \"10.244.$index.254\", \"rangeStart\": \"10.244.$index.2\""
    case $kind in
      flannel) plugin='"type": "bridge", "isGateway": true' range="\"subnet\": \"10.244.$index.0/24\"" ;;
      subnet)
        range="\"subnet\": \"10.77.0.0/24\", \"gateway\": \"10.77.0.99\", \"rangeStart\": \"10.77.0.1${index}0\", \"rangeEnd\": \"10.77.0.1${index}9\""
        sysctl -qw "net.ipv4.conf.$uplink.proxy_arp=1" "net.ipv4.neigh.$uplink.proxy_delay=0"
        ;;
    esac
    cat >/etc/cni/net.d/10-pods.conflist <<END
{"cniVersion": "1.0.0", "name": "$kind", "plugins": [{$plugin, "mtu": $mtu,
  "ipam": {"type": "host-local", $range, "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
    ;;
esac
