# The PVC does not exist. The old pod keeps running, but a new pod cannot start.
# expect: W107 forever blocker
# expect: method web restart
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      volumes: [{name: data, persistentVolumeClaim: {claimName: lost}}]
      containers:
        - name: web
          image: registry.example/web:1
          resources: {requests: {cpu: 100m, memory: 128Mi}}
          readinessProbe: {httpGet: {path: /healthz, port: 8080}}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-7f9-abcde
  namespace: shop
  uid: 2f4b3b0e-0000-4000-8000-000000000001
  labels: {app: web, pod-template-hash: 7f9}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-7f9, controller: true}]
spec:
  nodeName: worker-1
  volumes: [{name: data, persistentVolumeClaim: {claimName: lost}}]
  containers:
    - name: web
      image: registry.example/web:1
      readinessProbe: {httpGet: {path: /healthz, port: 8080}}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
