# The annotation can refer to any container in the pod, including an init container.
# exit: 1
# expect: 10 warning annotation-ignored Deployment init
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: init}
spec:
  template:
    metadata: {annotations: {container.seccomp.security.alpha.kubernetes.io/i: runtime/default}}
    spec: {initContainers: [{name: i}], containers: [{name: a}]}
