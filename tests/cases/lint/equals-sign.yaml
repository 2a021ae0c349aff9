# An unquoted = is a string.
# exit: 2
# expect: 13 blocker api-removed CronJob nightly
apiVersion: v1
kind: List
items:
- apiVersion: monitoring.example.com/v1
  kind: Route
  metadata: {name: r}
  spec:
    matchers:
    - {name: severity, matchType: =, value: critical}
- apiVersion: batch/v1beta1
  kind: CronJob
  metadata: {name: nightly}
  spec: {schedule: "@daily"}
