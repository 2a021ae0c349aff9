# The two versions differ only for one specific value, which sampling the fields would miss.
# run: lint --kube-version 1.37 --fix CASE
# exit: 2
# contains: v2beta1 takes it for spec.behavior
# contains: system:authenticated
# expect: 13 blocker api-removed HorizontalPodAutoscaler web
# expect: 20 blocker api-removed ClusterRoleBinding all
# expect: 26 blocker api-removed PodDisruptionBudget none
# expect: 31 blocker api-removed PriorityLevelConfiguration zero
# expect: 38 blocker api-removed Deployment back
# expect: 43 blocker api-removed DaemonSet counted
---
apiVersion: autoscaling/v2beta1
kind: HorizontalPodAutoscaler
metadata:
  name: web
  annotations: {autoscaling.alpha.kubernetes.io/behavior: '{"ScaleDown":{"SelectPolicy":"Disabled"}}'}
spec: {maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
---
apiVersion: rbac.authorization.k8s.io/v1alpha1
kind: ClusterRoleBinding
metadata: {name: all}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: User, name: "*"}]
---
apiVersion: policy/v1beta1
kind: PodDisruptionBudget
metadata: {name: none}
spec: {minAvailable: 1, selector: {matchExpressions: [{key: pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match, operator: Exists}]}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1beta3
kind: PriorityLevelConfiguration
metadata:
  name: zero
  annotations: {flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares: ""}
spec: {type: Limited, limited: {limitResponse: {type: Reject}}}
---
apiVersion: apps/v1beta1
kind: Deployment
metadata: {name: back, labels: {a: b}, annotations: {deprecated.deployment.rollback.to: "3"}}
spec: {revisionHistoryLimit: 2, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}}
---
apiVersion: extensions/v1beta1
kind: DaemonSet
metadata: {name: counted, labels: {a: b}, annotations: {deprecated.daemonset.template.generation: "3"}}
spec: {updateStrategy: {type: OnDelete}, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}}
