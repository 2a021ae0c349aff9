# A Node and a CSINode with negative capacity are reported as unread. The API server rejects both.
# exit: 3
# expect: not read Node worker-2
# expect: not read CSINode worker-1
# expect: method web restart
# contains: '-1' is a negative amount of memory
apiVersion: v1
kind: Node
metadata: {name: worker-1, labels: {kubernetes.io/hostname: worker-1}}
status: {allocatable: {cpu: "8", memory: 32Gi, pods: "110"}, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Node
metadata: {name: worker-2, labels: {kubernetes.io/hostname: worker-2}}
status: {allocatable: {cpu: "8", memory: -1, pods: "110"}, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: worker-1}
spec: {drivers: [{name: disk.example, nodeID: a, allocatable: {count: -1}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "nginx:1.27", readinessProbe: {httpGet: {path: /, port: 80}}}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-1
  namespace: shop
  uid: uid-web-1
  labels: {app: web}
  ownerReferences: [{controller: true, kind: Deployment, name: web, apiVersion: apps/v1}]
spec: {nodeName: worker-1, containers: [{name: web, image: "nginx:1.27", readinessProbe: {httpGet: {path: /, port: 80}}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
