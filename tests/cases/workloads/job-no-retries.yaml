# With backoffLimit: 0, an eviction would fail the Job, so pawl waits for it.
# expect: W108 wait
# expect: W118 warning
# expect: method batch wait
---
apiVersion: batch/v1
kind: Job
metadata: {name: batch, namespace: shop}
spec:
  parallelism: 2
  backoffLimit: 0
  template:
    metadata: {labels: {app: batch}}
    spec:
      restartPolicy: Never
      containers: [{name: c, image: registry.example/c:1}]
