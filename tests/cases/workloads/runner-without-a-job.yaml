# A CI runner runs to completion. Longhorn's pod has the same restart policy, but never exits.
# expect: W113 warning
# expect: W118 warning
# expect: method runner wait
# expect: method engine operator
---
apiVersion: v1
kind: Node
metadata: {name: worker-1}
status:
  allocatable: {cpu: "8", memory: 32Gi, pods: "110"}
  conditions: [{type: Ready, status: "True"}]
---
apiVersion: v1
kind: Pod
metadata: {name: runner, namespace: shop, uid: uid-runner, ownerReferences: [{kind: EphemeralRunner, name: runner, controller: true}]}
spec: {nodeName: worker-1, restartPolicy: Never, containers: [{name: c, image: registry.example/c:1}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: engine, namespace: shop, uid: uid-engine, ownerReferences: [{kind: InstanceManager, name: engine, controller: true}]}
spec: {nodeName: worker-1, restartPolicy: Never, containers: [{name: c, image: registry.example/c:1}]}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
