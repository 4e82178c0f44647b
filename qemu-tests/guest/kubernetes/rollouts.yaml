# The objects of the suite `rollouts`.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kube-proxy, namespace: kube-system}
spec:
  selector: {matchLabels: {k8s-app: kube-proxy}}
  template:
    metadata: {labels: {k8s-app: kube-proxy}}
    spec:
      hostNetwork: true
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      tolerations: [{operator: Exists}]
      volumes: [{name: bin, hostPath: {path: /opt/kubernetes/bin}}, {name: etc, hostPath: {path: /etc/kubernetes}}]
      containers:
        - name: main
          image: registry.example/tools:1
          securityContext: {privileged: true}
          volumeMounts: [{name: bin, mountPath: /opt/bin}, {name: etc, mountPath: /etc/kubernetes}]
          args:
            - sh
            - -c
            - >-
              GOGC=400 exec /opt/bin/kube-proxy --kubeconfig /etc/kubernetes/proxy.kubeconfig --cluster-cidr 10.244.0.0/16
              --proxy-mode `cat /etc/kubernetes/mode` --iptables-sync-period 1h --ipvs-sync-period 1h
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop}
spec:
  clusterIP: 10.96.0.21
  selector: {app: db}
  ports: [{name: tcp, port: 80, targetPort: 5432}, {name: udp, port: 80, targetPort: 5432, protocol: UDP}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db, namespace: shop}
spec:
  replicas: 0
  progressDeadlineSeconds: 3600
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      automountServiceAccountToken: false
      # The shell ignores SIGTERM, so the pod serves until kube-proxy has dropped it.
      terminationGracePeriodSeconds: 20
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [munster]}]}}
      containers:
        - name: main
          image: registry.example/tools:1
          args: [sh, -c, "dsi-traffic udp-server --bind 0.0.0.0:5432 & dsi-traffic tcp-server --bind 0.0.0.0:5432 & wait"]
          readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 3, timeoutSeconds: 60, failureThreshold: 20}
