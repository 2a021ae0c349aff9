# maxUnavailable requires a controller with a scale subresource, which bare pods do not have.
# expect: W101 forever blocker
# expect: W105 forever blocker
# expect: method alone manual
---
apiVersion: v1
kind: Pod
metadata: {name: alone, namespace: shop, labels: {app: web}}
spec: {nodeName: worker-1, containers: [{name: c, image: registry.example/c:1}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: budget, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  maxUnavailable: 1
