# A value of 0 shares defaults to 30 in v1beta3, but means 0 in v1.
# run: lint --kube-version 1.37 --fix CASE
# exit: 2
# expect: 9 blocker api-removed PriorityLevelConfiguration zero
# expect: 16 fixed api-removed PriorityLevelConfiguration unset
# expect: 23 fixed api-removed PriorityLevelConfiguration ten
# expect: 30 blocker api-removed PriorityLevelConfiguration old
# expect: 37 fixed api-removed FlowSchema oldfs
apiVersion: flowcontrol.apiserver.k8s.io/v1beta3
kind: PriorityLevelConfiguration
metadata: {name: zero}
spec:
  type: Limited
  limited: {nominalConcurrencyShares: 0, limitResponse: {type: Reject}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1beta3
kind: PriorityLevelConfiguration
metadata: {name: unset}
spec:
  type: Limited
  limited: {limitResponse: {type: Reject}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1beta3
kind: PriorityLevelConfiguration
metadata: {name: ten}
spec:
  type: Limited
  limited: {nominalConcurrencyShares: 10, limitResponse: {type: Reject}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1beta2
kind: PriorityLevelConfiguration
metadata: {name: old}
spec:
  type: Limited
  limited: {assuredConcurrencyShares: 10, limitResponse: {type: Reject}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1beta2
kind: FlowSchema
metadata: {name: oldfs}
spec:
  priorityLevelConfiguration: {name: old}
