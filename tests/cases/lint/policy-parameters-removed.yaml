# A policy looks up its parameters in the exact API version that it specifies.
# exit: 2
# expect: 8 blocker reference-removed ValidatingAdmissionPolicy param
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: param}
spec: {paramKind: {apiVersion: policy/v1beta1, kind: PodDisruptionBudget}}
