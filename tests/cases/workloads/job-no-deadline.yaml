# The Job has no deadline, so its duration is unknown.
# expect: W118 warning
# expect: method batch wait
---
apiVersion: batch/v1
kind: Job
metadata: {name: batch, namespace: shop}
spec:
  parallelism: 2
  template:
    metadata: {labels: {app: batch}}
    spec:
      restartPolicy: Never
      containers: [{name: c, image: registry.example/c:1}]
