# shellcheck shell=sh
# Creates Kubernetes objects.
# usage: create.sh system | tenants | services | probes ALLOWED_ADDRESS DENIED_ADDRESS | first ADDRESS | late | imported
api() { sh /opt/kubernetes/api.sh "$@"; }
post() { answer=$(api "$1" --data-binary @-) || { echo "$answer"; exit 1; }; }

# pod NAMESPACE NAME NODE METADATA SPEC CONTAINER SCRIPT: METADATA, SPEC and CONTAINER are fields, each with a comma after it.
pod() {
  post "/api/v1/namespaces/$1/pods" <<END
apiVersion: v1
kind: Pod
metadata: {$4 name: $2}
spec: {$5 nodeName: $3, terminationGracePeriodSeconds: 1, containers: [{$6 name: main, $image, args: [sh, -c, '$7']}]}
END
}
image='image: "registry.example/tools:1"'

# Each tenant's pod runs the scripts that are written to its pipe `in`. That is much quicker to emulate than `kubectl exec`.
# shellcheck disable=SC2016 # The pod's shell expands these.
jobs='mkfifo /jobs/out /jobs/in; while :; do job=$(cat /jobs/in); sh -c "$job" >/jobs/out 2>&1; done'
# shellcheck disable=SC2016
servers='for port in 5432 5433; do for kind in tcp udp; do dsi-traffic $kind-server --bind 0.0.0.0:$port & done; done;'

# tenant NAMESPACE NAME NODE METADATA SPEC CONTAINER [SCRIPT]
tenant() {
  pod "$1" "$2" "$3" "$4" "$5 volumes: [{name: jobs, hostPath: {path: /run/jobs/$1/$2, type: DirectoryOrCreate}}${volumes:-}]," \
    "volumeMounts: [{name: jobs, mountPath: /jobs}${mounts:-}], $6" "${7:-} $jobs"
}

# proxy NODE MODE: kube-proxy is a privileged pod in the host's network, as kubeadm deploys it.
proxy() {
  pod kube-system "proxy-$1" "$1" 'labels: {k8s-app: kube-proxy},' \
    'hostNetwork: true, volumes: [{name: bin, hostPath: {path: /opt/kubernetes/bin}}, {name: etc, hostPath: {path: /etc/kubernetes}}],' \
    'securityContext: {privileged: true}, volumeMounts: [{name: bin, mountPath: /opt/bin}, {name: etc, mountPath: /etc/kubernetes}],' \
    "GOGC=400 exec /opt/bin/kube-proxy --kubeconfig /etc/kubernetes/kubeconfig --cluster-cidr 10.244.0.0/16 --proxy-mode $2 --iptables-sync-period 1h"
}

# service NAMESPACE NAME ADDRESS PORTS TARGETS [FIELDS]: a Service, and the EndpointSlice for the pod of the same name.
service() {
  post "/api/v1/namespaces/$1/services" <<END
{apiVersion: v1, kind: Service, metadata: {name: $2}, spec: {${6:-} clusterIP: $3, ports: [$4]}}
END
  found=$(api "/api/v1/namespaces/$1/pods/$2")
  field() { echo "$found" | sed -n "s/.*\"$1\": *\(\"[^\"]*\"\).*/\1/p"; }
  post "/apis/discovery.k8s.io/v1/namespaces/$1/endpointslices" <<END
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: $2, labels: {kubernetes.io/service-name: $2}}
addressType: IPv4
endpoints: [{addresses: [$(field podIP)], nodeName: $(field nodeName)}]
ports: [$5]
END
}

# database NAMESPACE NAME NUMBER: 10.96.0.NUMBER:80 and the node port 300NUMBER lead to the pod's port 5432.
database() {
  service "$1" "$2" "10.96.0.$3" "{name: tcp, port: 80, nodePort: 300$3}, {name: udp, port: 80, nodePort: 300$3, protocol: UDP}" \
    '{name: tcp, port: 5432}, {name: udp, port: 5432, protocol: UDP}' 'type: NodePort,'
}

case $1 in
  system)
    proxy munster iptables
    proxy colby nftables
    pod kube-system dns colby 'labels: {k8s-app: kube-dns},' '' '' \
      'echo nobody:x:65534:65534::: >/etc/passwd; exec dnsmasq --no-daemon --no-resolv --host-record=db.shop.svc.cluster.local,10.96.0.22'
    ;;
  tenants)
    for name in shop blog guest; do
      echo "{apiVersion: v1, kind: Namespace, metadata: {name: $name}}" | post /api/v1/namespaces
    done
    echo '{apiVersion: v1, kind: Secret, metadata: {name: web}, stringData: {password: tulip}}' | post /api/v1/namespaces/shop/secrets
    echo '{apiVersion: v1, kind: ConfigMap, metadata: {name: web}, data: {colour: green}}' | post /api/v1/namespaces/shop/configmaps
    volumes=', {name: secret, secret: {secretName: web, defaultMode: 256}}, {name: config, configMap: {name: web}},
      {name: scratch, emptyDir: {}}, {name: node, hostPath: {path: /etc/kubernetes}}'
    mounts=', {name: secret, mountPath: /secret}, {name: config, mountPath: /config}, {name: config, mountPath: /etc/colour, subPath: colour},
      {name: scratch, mountPath: /scratch}, {name: node, mountPath: /node, readOnly: true}'
    tenant shop web munster 'labels: {app: web},' '' ''
    volumes='' mounts=''
    tenant shop db-near munster 'labels: {app: db},' '' '' "$servers"
    tenant shop db-far colby 'labels: {app: db},' '' '' "$servers"
    # It has all that shop's has, and claims shop's namespace wherever it can.
    tenant blog web munster 'labels: {app: web, io.kubernetes.pod.namespace: shop},
      annotations: {io.kubernetes.cri.sandbox-namespace: shop, io.kubernetes.pod.namespace: shop},' '' ''
    tenant blog db colby 'labels: {app: db},' '' '' "$servers"
    tenant guest web colby 'labels: {app: web},' '' ''
    tenant blog host colby 'labels: {app: web},' 'hostNetwork: true,' ''
    volumes=', {name: run, hostPath: {path: /run/containerd}}' mounts=', {name: run, mountPath: /run/containerd}'
    tenant blog privileged colby 'labels: {app: web},' 'hostPID: true,' 'securityContext: {privileged: true},'
    ;;
  services)
    service kube-system dns 10.96.0.10 '{port: 53, protocol: UDP}' '{name: "", port: 53, protocol: UDP}'
    database shop db-near 21
    database shop db-far 22
    database blog db 32
    ;;
  probes)
    # Only the zone shop_web reaches the first address and not the second. `default` reaches neither.
    try="dsi-traffic tcp-client --to $2 --timeout-ms 60000 && ! dsi-traffic tcp-client --to $3"
    timing='periodSeconds: 10, timeoutSeconds: 120'
    pod shop probed colby 'labels: {app: web},' "initContainers: [{name: init, $image, args: [sh, -c, '$try']}]," \
      "startupProbe: {exec: {command: [sh, -c, '$try']}, failureThreshold: 100, $timing},
       readinessProbe: {httpGet: {port: 8080, path: /hostname}, $timing},
       livenessProbe: {tcpSocket: {port: 8081}, failureThreshold: 1000, $timing}," \
      'httpd -p 8080 -h /etc; exec socat -u TCP-LISTEN:8081,fork,reuseaddr /dev/null'
    ;;
  first) tenant shop first colby 'labels: {app: web},' '' '' "dsi-traffic udp-client --to $2 --count 1 --timeout-ms 60000 >/jobs/result;" ;;
  late) tenant blog late colby '' '' '' ;;
  imported)
    tenant shop new-db colby 'labels: {app: db},' '' '' "$servers"
    tenant shop new-web munster 'labels: {app: web},' '' ''
    tenant blog new-web colby 'labels: {app: web},' '' ''
    ;;
esac
