# No controller would recreate this pod.
# expect: W105 forever blocker
# expect: method alone manual
---
apiVersion: v1
kind: Pod
metadata: {name: alone, namespace: shop}
spec: {nodeName: worker-1, containers: [{name: c, image: registry.example/c:1}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
