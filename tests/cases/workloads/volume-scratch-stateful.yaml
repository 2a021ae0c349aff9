# A StatefulSet that keeps its data in an emptyDir.
# expect: W106 blocker
# expect: W113 warning
# expect: method db evict
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  replicas: 1
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      volumes: [{name: s, emptyDir: {}}]
      containers:
        - name: db
          image: registry.example/db:1
          resources: {requests: {cpu: 100m, memory: 128Mi}}
          readinessProbe: {tcpSocket: {port: 5432}}
