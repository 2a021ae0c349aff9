# The primary has its own PDB, which blocks eviction until its operator switches over.
# expect: W101 forever operator
# expect: W114 warning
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
kind: Node
metadata:
  name: worker-3
  labels: {kubernetes.io/hostname: worker-3, topology.kubernetes.io/zone: zone-1}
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
apiVersion: v1
kind: Pod
metadata: {name: pg-2, namespace: shop, uid: uid-pg-2, labels: {cnpg.io/cluster: pg, cnpg.io/instanceRole: replica}, ownerReferences: [{kind: Cluster, name: pg, controller: true}]}
spec: {nodeName: worker-2, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: pg-3, namespace: shop, uid: uid-pg-3, labels: {cnpg.io/cluster: pg, cnpg.io/instanceRole: replica}, ownerReferences: [{kind: Cluster, name: pg, controller: true}]}
spec: {nodeName: worker-3, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: budget, namespace: shop}
spec:
  selector: {matchLabels: {cnpg.io/cluster: pg, cnpg.io/instanceRole: primary}}
  minAvailable: 1
