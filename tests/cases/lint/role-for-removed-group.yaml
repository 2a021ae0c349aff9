# The controller now requests Ingresses from networking.k8s.io and is denied. Resources that are also
# granted in the new group, or were removed without a replacement, need no change.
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
