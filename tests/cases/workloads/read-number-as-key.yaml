# A numeric ConfigMap key is a string (ingress-nginx TCP services). Only the keys that a pod template
# references are considered (argocd-dex-server does not read the Redis address).
# exit: 0
# expect: method dex restart
# excludes: ConfigMap params
---
apiVersion: v1
kind: ConfigMap
metadata: {name: tcp-services, namespace: shop}
data: {5432: "shop/db:5432", 2026-02-20: "12:30"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: params, namespace: shop}
data: {redis.server: "redis:6379", log.level: info}
---
apiVersion: v1
kind: Service
metadata: {name: redis, namespace: shop}
spec: {selector: {app: redis}, ports: [{port: 6379}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis, namespace: shop}
spec:
  template:
    metadata: {labels: {app: redis}}
    spec: {containers: [{name: r, image: "redis:8", readinessProbe: {tcpSocket: {port: 6379}}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: dex, namespace: shop}
spec:
  template:
    metadata: {labels: {app: dex}}
    spec:
      containers:
      - name: dex
        image: dex:2
        readinessProbe: {httpGet: {path: /, port: 5556}}
        env:
        - {name: LOG, valueFrom: {configMapKeyRef: {name: params, key: log.level}}}
