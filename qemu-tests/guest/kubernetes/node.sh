# shellcheck shell=sh
# Starts containerd and configures the kubelet, with a CNI bridge whose network is routed to the other node.
# usage: node.sh INDEX PEER runc|crun systemd|cgroupfs   the nodes' numbers, the runtime, and the cgroup driver
#   API=<address and port> TOKEN=<the kubelet's> NO_APPARMOR=true|false
index=$1 peer=$2 runtime=$3 driver=$4

# kube-proxy's pod has no modprobe.
modprobe -a br_netfilter nf_conntrack overlay
sysctl -w net.ipv4.ip_forward=1
ip route add "10.244.$peer.0/24" via "10.77.0.$peer"
ip route add default via 10.77.0.3

mkdir -p /etc/cni/net.d /etc/kubernetes /var/lib/containerd /var/lib/kubelet
# The machine's root is an overlay, which cannot hold another one's upper layer.
mount -t tmpfs tmpfs /var/lib/containerd
mount -t tmpfs tmpfs /var/lib/kubelet
cat >/etc/cni/net.d/10-pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.244.$index.0/24"}}]}
END
cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "registry.example/pause:1"
  disable_apparmor = ${NO_APPARMOR:-true}
  stats_collect_period = 600
  cni.bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
  options = { BinaryName = "$runtime", SystemdCgroup = $([ "$driver" = systemd ] && echo true || echo false) }
[timeouts]
  "io.containerd.timeout.shim.cleanup" = "3m"
  "io.containerd.timeout.shim.load" = "3m"
  "io.containerd.timeout.shim.shutdown" = "3m"
  "io.containerd.timeout.task.state" = "3m"
END
cp /opt/kubernetes/bin/ipset /opt/kubernetes/bin/apparmor_parser /usr/sbin
cp /opt/kubernetes/bin/libipset.so.13 /usr/lib/x86_64-linux-gnu
systemctl start containerd
sh -e /opt/kubernetes/images.sh

cd /etc/kubernetes || exit
cat >kubeconfig <<END
{"apiVersion": "v1", "kind": "Config", "current-context": "test",
 "clusters": [{"name": "test", "cluster": {"server": "https://${API:-10.77.0.1:6443}", "insecure-skip-tls-verify": true}}],
 "users": [{"name": "test", "user": {"token": "${TOKEN:-test}"}}],
 "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}
END
# The kubelet would make an RSA key, which takes minutes to emulate.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kubelet -keyout kubelet.key -out kubelet.crt
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: $driver
tlsCertFile: /etc/kubernetes/kubelet.crt
tlsPrivateKeyFile: /etc/kubernetes/kubelet.key
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 1Mi}
runtimeRequestTimeout: 15m
nodeStatusUpdateFrequency: 1m
nodeLeaseDurationSeconds: 600
syncFrequency: 5m
featureGates: {DynamicResourceAllocation: false}
END
cat >/etc/systemd/system/kubelet.service <<END
[Unit]
StartLimitIntervalSec=0
[Service]
Restart=always
Environment=GOGC=400
ExecStart=/opt/kubernetes/bin/kubelet --config /etc/kubernetes/kubelet.yaml --kubeconfig /etc/kubernetes/kubeconfig \
  --node-ip 10.77.0.$index --housekeeping-interval 10m
END
