# Selects no pod in v1beta1 and every pod in v1.
# run: lint --kube-version 1.25 --fix CASE
# exit: 2
# expect: 5 blocker api-removed PodDisruptionBudget shop/leftover
apiVersion: policy/v1beta1
kind: PodDisruptionBudget
metadata: {name: leftover, namespace: shop}
spec:
  minAvailable: 1
  selector:
    matchLabels: {}
