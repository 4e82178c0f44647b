# A client of the suite `rollouts`. It tries the Service for ever, and logs each result on its node.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 0
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      nodeSelector: {kubernetes.io/hostname: colby}
      volumes: [{name: logs, hostPath: {path: /run/jobs, type: DirectoryOrCreate}}]
      containers:
        - name: main
          image: registry.example/tools:1
          volumeMounts: [{name: logs, mountPath: /logs}]
          args:
            - sh
            - -c
            - >-
              while sleep 2; do for kind in tcp udp; do
              dsi-traffic $kind-client --to 10.96.0.21:80 --count 1 --timeout-ms 10000 >/dev/null 2>&1 && echo ok || echo failed;
              done >>/logs/`hostname | cut -d - -f 1`; done
