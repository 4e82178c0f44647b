apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {namespace: shop, name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress:
  - from: [podSelector: {matchLabels: {app: web}}]
    ports: [{port: 5432}, {port: 5432, protocol: UDP}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {namespace: shop, name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  policyTypes: [Egress]
  egress:
  - to: [podSelector: {matchLabels: {app: db}}]
  - to: [ipBlock: {cidr: 10.77.0.3/32}]
    ports: [{port: 5432}, {port: 5432, protocol: UDP}]
