# A number as a key of a ConfigMap is text (ingress-nginx' TCP services), and of a ConfigMap only the
# keys count that a template takes (argocd-dex-server reads nothing of the address of redis).
# exit: 0
# expect: method dex surge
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
