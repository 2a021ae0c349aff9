# The hostPath directory is deleted with its machine.
# expect: W106 blocker
# expect: method web evict
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      volumes: [{name: s, hostPath: {path: /var/spool}}]
      containers:
        - name: web
          image: registry.example/web:1
          resources: {requests: {cpu: 100m, memory: 128Mi}}
          readinessProbe: {httpGet: {path: /healthz, port: 8080}}
