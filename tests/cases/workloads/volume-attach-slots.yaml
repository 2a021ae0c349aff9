# Four volumes do not fit on three nodes with one attachment each, so one pod stays Pending.
# expect: W104 forever blocker
# expect: method db evict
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
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: worker-1}
spec: {drivers: [{name: ebs.csi.aws.com, nodeID: x, allocatable: {count: 1}}]}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: worker-2}
spec: {drivers: [{name: ebs.csi.aws.com, nodeID: x, allocatable: {count: 1}}]}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: worker-3}
spec: {drivers: [{name: ebs.csi.aws.com, nodeID: x, allocatable: {count: 1}}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  replicas: 4
  serviceName: db
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - name: db
          image: registry.example/db:1
          resources: {requests: {cpu: 100m, memory: 128Mi}}
          readinessProbe: {tcpSocket: {port: 5432}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-db-0, namespace: shop}
spec: {accessModes: [ReadWriteOnce], volumeName: v0}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: v0}
spec:
  csi: {driver: ebs.csi.aws.com}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-db-1, namespace: shop}
spec: {accessModes: [ReadWriteOnce], volumeName: v1}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: v1}
spec:
  csi: {driver: ebs.csi.aws.com}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-db-2, namespace: shop}
spec: {accessModes: [ReadWriteOnce], volumeName: v2}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: v2}
spec:
  csi: {driver: ebs.csi.aws.com}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-db-3, namespace: shop}
spec: {accessModes: [ReadWriteOnce], volumeName: v3}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: v3}
spec:
  csi: {driver: ebs.csi.aws.com}
