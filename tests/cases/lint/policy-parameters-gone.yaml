# A policy looks its parameters up in the very version that it names.
# exit: 2
# expect: 8 blocker reference-removed ValidatingAdmissionPolicy param
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: param}
spec: {paramKind: {apiVersion: policy/v1beta1, kind: PodDisruptionBudget}}
