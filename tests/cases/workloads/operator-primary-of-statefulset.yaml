# The StatefulSet has no owner reference. Patroni labels the leader, and the PDB follows that label.
# expect: W101 forever operator
# expect: W114 warning
# expect: method acid evict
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
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: acid, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {cluster-name: acid}}
  template:
    metadata: {labels: {cluster-name: acid}}
    spec: {containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {readyReplicas: 2}
---
apiVersion: v1
kind: Pod
metadata: {name: acid-0, namespace: shop, uid: uid-acid-0, labels: {cluster-name: acid, spilo-role: master}, ownerReferences: [{kind: StatefulSet, name: acid, controller: true}]}
spec: {nodeName: worker-1, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: acid-1, namespace: shop, uid: uid-acid-1, labels: {cluster-name: acid, spilo-role: replica}, ownerReferences: [{kind: StatefulSet, name: acid, controller: true}]}
spec: {nodeName: worker-2, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: budget, namespace: shop}
spec:
  selector: {matchLabels: {cluster-name: acid, spilo-role: master}}
  minAvailable: 1
