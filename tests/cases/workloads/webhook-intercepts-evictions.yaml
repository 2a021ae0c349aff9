# A webhook intercepts evictions and moves the pods itself (strimzi/drain-cleaner).
# expect: W115 operator
# expect: method k operator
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
metadata: {name: k-1, namespace: shop, uid: uid-k-1, labels: {app: k}, ownerReferences: [{kind: StrimziPodSet, name: k, controller: true}]}
spec: {nodeName: worker-1, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: k-2, namespace: shop, uid: uid-k-2, labels: {app: k}, ownerReferences: [{kind: StrimziPodSet, name: k, controller: true}]}
spec: {nodeName: worker-2, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: k-3, namespace: shop, uid: uid-k-3, labels: {app: k}, ownerReferences: [{kind: StrimziPodSet, name: k, controller: true}]}
spec: {nodeName: worker-3, containers: [{name: c, image: registry.example/c:1, resources: {requests: {cpu: 100m}}, readinessProbe: {}}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: budget, namespace: shop}
spec:
  selector: {matchLabels: {app: other}}
  maxUnavailable: 1
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
  - name: guard.example
    failurePolicy: Ignore
    clientConfig: {service: {name: web, namespace: shop}}
    rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods/eviction]}]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {selector: {app: web}, ports: [{port: 443}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: registry.example/web:1
          resources: {requests: {cpu: 100m, memory: 128Mi}}
          readinessProbe: {httpGet: {path: /healthz, port: 8080}}
