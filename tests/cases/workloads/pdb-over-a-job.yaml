# A Job has no scale subresource, so its PDB blocks evictions. pawl waits for the Job instead.
# expect: W101 forever wait
# expect: method batch wait
---
apiVersion: batch/v1
kind: Job
metadata: {name: batch, namespace: shop}
spec:
  activeDeadlineSeconds: 3600
  template:
    metadata: {labels: {app: web}}
    spec: {restartPolicy: Never, containers: [{name: c, image: registry.example/c:1}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: budget, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  maxUnavailable: 1
