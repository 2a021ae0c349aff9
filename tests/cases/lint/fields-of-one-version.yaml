# An API server drops the keys that a version does not have.
# run: lint --kube-version 1.37 --fix CASE
# exit: 2
# contains: subjects[].apiVersion was removed
# contains: spec.selector is empty
# contains: spec.behavior is ignored in autoscaling/v2beta1
# expect: 11 blocker api-removed ClusterRoleBinding ver
# expect: 17 blocker api-removed PodDisruptionBudget typo
# expect: 22 blocker api-removed HorizontalPodAutoscaler early
---
apiVersion: rbac.authorization.k8s.io/v1alpha1
kind: ClusterRoleBinding
metadata: {name: ver}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: User, name: a, apiVersion: rbac.authorization.k8s.io/v1alpha1}]
---
apiVersion: policy/v1beta1
kind: PodDisruptionBudget
metadata: {name: typo}
spec: {minAvailable: 1, selector: {app: web}}
---
apiVersion: autoscaling/v2beta1
kind: HorizontalPodAutoscaler
metadata: {name: early}
spec: {maxReplicas: 5, behavior: {scaleDown: {selectPolicy: Disabled}}}
