# Without a readiness probe, pawl cannot determine when the pod is ready for traffic.
# expect: W119 info
# expect: method web restart
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop, annotations: {pawl.dev/move: restart}}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: registry.example/web:1
          resources: {requests: {cpu: 100m, memory: 128Mi}}
