# pawl waits for a Job with a deadline, and reports nothing.
# expect: method batch wait
---
apiVersion: batch/v1
kind: Job
metadata: {name: batch, namespace: shop}
spec:
  parallelism: 2
  activeDeadlineSeconds: 600
  podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}]}
  template:
    metadata: {labels: {app: batch}}
    spec:
      restartPolicy: Never
      containers: [{name: c, image: registry.example/c:1}]
