# Unhealthy pods may always be evicted: no deadlock.
# expect: W117 warning
# expect: W113 warning
# expect: method web evict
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
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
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
          readinessProbe: {httpGet: {path: /healthz, port: 8080}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: budget, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  minAvailable: 2
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: v1
kind: Pod
metadata: {name: web-abc-0, namespace: shop, uid: uid-web-abc-0, labels: {app: web, pod-template-hash: abc}, ownerReferences: [{kind: ReplicaSet, name: web-abc, controller: true}]}
spec: {nodeName: worker-1, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web-abc-1, namespace: shop, uid: uid-web-abc-1, labels: {app: web, pod-template-hash: abc}, ownerReferences: [{kind: ReplicaSet, name: web-abc, controller: true}]}
spec: {nodeName: worker-2, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "False"}], containerStatuses: [{state: {waiting: {reason: CrashLoopBackOff}}}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web-abc-2, namespace: shop, uid: uid-web-abc-2, labels: {app: web, pod-template-hash: abc}, ownerReferences: [{kind: ReplicaSet, name: web-abc, controller: true}]}
spec: {nodeName: worker-3, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "False"}], containerStatuses: [{state: {waiting: {reason: CrashLoopBackOff}}}]}
