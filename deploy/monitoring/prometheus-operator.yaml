# Monitors the web UI of deploy/web-ui/web-ui.yaml with prometheus-operator (docs/how-to/web-ui.md).
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: pawl
  namespace: pawl
spec:
  selector:
    matchLabels: {app: web-ui}
  endpoints:
  - port: metrics
    path: /metrics
    interval: 30s
    honorLabels: true  # `cluster` is the upgraded cluster, even if Prometheus adds its own label
---
# The same rules as in pawl.rules.yml.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: pawl
  namespace: pawl
spec:
  groups:
  - name: pawl
    rules:
    - alert: PawlRunStopped
      expr: pawl_cluster_state{state=~"failed|paused|stopped"} == 1 and on (cluster) pawl_run_steps
      for: 1m
      labels: {severity: page}
      annotations:
        summary: "The upgrade of {{ $labels.cluster }} is in state {{ $labels.state }} and needs an operator to resume it."
    - alert: PawlClustersUnusable
      # One alert for all clusters, because their shared database may be down.
      expr: count(pawl_cluster_state{state="stopped"} == 1 unless on (cluster) pawl_run_steps) > 0
      for: 10m
      labels: {severity: ticket}
      annotations:
        summary: "{{ $value }} clusters cannot start or cannot be read. See the web UI for details."
    - alert: PawlApprovalMissing
      expr: pawl_cluster_state{state="approval"} == 1
      for: 4h
      labels: {severity: ticket}
      annotations:
        summary: "The upgrade of {{ $labels.cluster }} has waited for an approval for 4 h."
    - alert: PawlRunNoProgress
      # A soak is a step, so the threshold must exceed the longest policy.soak. The `for` clause gives a run time to
      # continue after it waited for a maintenance window or an approval.
      expr: >-
        time() - pawl_run_last_progress_timestamp_seconds > 7200
        and on (cluster) pawl_cluster_state{state="running"} == 1
      for: 10m
      labels: {severity: page}
      annotations:
        summary: "No step of the upgrade of {{ $labels.cluster }} has started or ended for {{ $value | humanizeDuration }}."
    - alert: PawlRunLate
      expr: >-
        pawl_run_duration_seconds > 1.5 * pawl_run_predicted_duration_seconds + 600
        and on (cluster) pawl_cluster_state{state="running"} == 1
      labels: {severity: ticket}
      annotations:
        summary: "The upgrade of {{ $labels.cluster }} is taking much longer than predicted."
    - alert: PawlProbeRequestsFailing
      expr: sum by (cluster, probe) (increase(pawl_run_requests_failed_total[5m])) > 0
      labels: {severity: page}
      annotations:
        summary: "Requests to {{ $labels.probe }} of {{ $labels.cluster }} are failing during the upgrade."
    - alert: PawlServerDown
      expr: absent(pawl_build_info)
      for: 5m
      labels: {severity: ticket}
      annotations:
        summary: "pawl serve is down or is not being scraped. Runs continue, but are not monitored."
