# The controller asks for Ingresses of networking.k8s.io by now, and is refused. What is granted in
# the new group too, or went for good, needs nothing.
# exit: 1
# expect: 14 warning reference-removed ClusterRole controller
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: controller}
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [get]
- apiGroups: [extensions]
  resources:
  - ingresses
  - ingresses/status
  - daemonsets
  verbs: [get, list, watch]
- apiGroups: [apps, extensions]
  resources: [deployments, daemonsets]
  verbs: [get]
- apiGroups: [policy, extensions]
  resources: [podsecuritypolicies]
  verbs: [use]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: admin}
rules:
- {apiGroups: [extensions], resources: [ingresses], verbs: ["*"]}
- {apiGroups: ["*"], resources: ["*"], verbs: ["*"]}
