# The primary has no replica, so its operator cannot switch over and the PDB keeps blocking eviction.
# expect: W101 forever blocker
# expect: W113 warning
# expect: method pg operator
---
apiVersion: v1
kind: Node
metadata:
  name: worker-1
  labels: {kubernetes.io/hostname: worker-1, topology.kubernetes.io/zone: zone-1}
spec: {}
status:
  allocatable: {cpu: "8", memory: 32Gi, pods: "110", ephemeral-storage: 100Gi}
  conditions: [{type: Ready, status: "True"}]
---
apiVersion: v1
kind: Node
metadata:
  name: worker-2
  labels: {kubernetes.io/hostname: worker-2, topology.kubernetes.io/zone: zone-1}
spec: {}
status:
  allocatable: {cpu: "8", memory: 32Gi, pods: "110", ephemeral-storage: 100Gi}
  conditions: [{type: Ready, status: "True"}]
---
apiVersion: v1
kind: Pod
metadata: {name: pg-1, namespace: shop, uid: uid-pg-1, labels: {cnpg.io/cluster: pg, cnpg.io/instanceRole: primary}, ownerReferences: [{kind: Cluster, name: pg, controller: true}]}
spec: {nodeName: worker-1, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: budget, namespace: shop}
spec:
  selector: {matchLabels: {cnpg.io/cluster: pg, cnpg.io/instanceRole: primary}}
  minAvailable: 1
