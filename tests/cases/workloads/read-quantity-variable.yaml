# An object with an envsubst or Flux variable is reported as unread. The other objects are analyzed.
# exit: 3
# expect: not read Deployment shop/gpu
# expect: method web restart
# contains: '${CPU}' is not a Kubernetes quantity
apiVersion: apps/v1
kind: Deployment
metadata: {name: gpu, namespace: shop}
spec:
  selector: {matchLabels: {app: gpu}}
  template:
    metadata: {labels: {app: gpu}}
    spec: {containers: [{name: g, image: x, resources: {requests: {cpu: "${CPU}", memory: 1Gi}}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "nginx:1.27", readinessProbe: {httpGet: {path: /, port: 80}}}]}
