"""The built-in metric checks. A check whose metric does not exist is reported as absent.

The thresholds of comparisons are about twice the normal difference between identical nodes. The
etcd limits come from the etcd mixin (P99 of 0.5 s for fsync, 0.25 s for commit and 0.15 s for round
trip). The API server limits are the Kubernetes SLO (1 s for a single object) and an error rate of 1
%. You can override each value in pawl.yaml under `metrics.checks`.
"""

from functools import partial

from pawl.core.verify.analysis.checks import MetricCheck

MIB = 1024.0 * 1024.0

_CONTAINERS = 'container!="",container!="POD"'
_SINGLE_OBJECT_REQUESTS = (
    'verb=~"GET|POST|PUT|PATCH|DELETE",subresource!~"/.*|proxy|attach|log|exec|portforward"'
)
_NON_HEALTH_REQUESTS = 'subresource!~"/.*"'
"""Selector that excludes /readyz, /livez and /healthz. The API server counts them as requests, with
the path as the subresource (k8s.io/apiserver pkg/server/healthz; kubernetes-mixin#560). While it
starts or shuts down, it correctly returns 500 to health checks from load balancers and kubelets."""


_comparison = partial(MetricCheck, kind="compare")
"""Builds a metric check that compares pods on new nodes with pods on old nodes."""
_limit = partial(MetricCheck, kind="limit")
_cluster_limit = partial(_limit, by="cluster")


def _pod_rate(metric: str, labels: str = "") -> str:
    """Return the query for the per-pod rate of a counter."""
    return f"sum by (namespace, pod) (rate({metric}{labels and f'{{{labels}}}'}[$window]))"


def _p99(by: str, metric: str, labels: str = "") -> str:
    """Return the query for the 99th percentile of a histogram."""
    rate = f"rate({metric}_bucket{labels and f'{{{labels}}}'}[$window])"
    return f"histogram_quantile(0.99, sum by ({by}) ({rate}))"


def _status_ratio(codes: str) -> str:
    """Return the query for the fraction of requests whose `code` or `status` label matches."""
    metric = "http_requests_total"
    total = _pod_rate(metric)
    return (
        f"({_pod_rate(metric, f'code{codes}')} or {_pod_rate(metric, f'status{codes}')} "
        f"or 0 * {total}) / {total}"
    )


def _pod_start_p99(variant: str) -> str:
    """Return the query for the P99 of a kubelet pod startup histogram, or 0 if no pod started.

    Both histograms can only overestimate, so the check uses the lower value.

    `start` is measured from when the kubelet first sees the pod, and includes image pulls.
    `start_sli` excludes pulls, but starts at pod creation and so includes scheduling time
    (kubernetes#131733). It ends at a watch event after the status is written. If the event for that
    write arrives first, the timer runs until the pod's next update: 71 s was observed for a pod
    that was running after 1.5 s (kubelet 1.36.0, pod_startup_latency_tracker.go).
    """
    metric = f"kubelet_pod_{variant}_duration_seconds"
    return (
        f"(histogram_quantile(0.99, sum by (node, instance, le) (rate({metric}_bucket[5m]))) >= 0 "
        f"or 0 * sum by (node, instance) ({metric}_count))"
    )


CATALOG: tuple[MetricCheck, ...] = (
    _comparison(
        name="cpu",
        query=_pod_rate("container_cpu_usage_seconds_total", _CONTAINERS),
        direction="both", ratio=1.3, ratio_down=0.5, min_change=0.02, unit="cores",
        why="The same workload should use the same amount of CPU.",
    ),
    _comparison(
        name="memory",
        query=f"sum by (namespace, pod) (container_memory_working_set_bytes{{{_CONTAINERS}}})",
        direction="both", ratio=1.3, ratio_down=0.25, min_change=32 * MIB, unit="bytes",
        why="Recently started pods use less memory, so the lower threshold is generous.",
    ),
    MetricCheck(
        name="memory-leak", kind="trend",
        query=f"sum by (namespace, pod) (container_memory_working_set_bytes{{{_CONTAINERS}}})",
        ratio=1.1, min_change=8 * MIB, unit="bytes",
        why="Memory growth that does not slow down and does not occur on old nodes.",
    ),
    _comparison(
        name="cpu-throttled",
        query=f"{_pod_rate('container_cpu_cfs_throttled_periods_total', _CONTAINERS)} / "
        f"{_pod_rate('container_cpu_cfs_periods_total', _CONTAINERS)}",
        ratio=1.5, min_change=0.05, statistic="mean", unit="ratio",
        why="CPU limits that were sufficient before the upgrade must still be sufficient.",
    ),
    _comparison(
        name="http-5xx", query=_status_ratio('=~"5.."'),
        ratio=1.5, min_change=0.001, statistic="mean", unit="ratio",
        why="Server errors reported by the service itself.",
    ),
    _comparison(
        name="http-non-2xx", query=_status_ratio('!~"2..|"'),
        ratio=1.5, min_change=0.01, statistic="mean", unit="ratio",
        why="Redirects and client errors are normal, but a sudden increase is not.",
    ),
    _comparison(
        name="http-latency",
        query=f"{_pod_rate('http_request_duration_seconds_sum')} / "
        f"{_pod_rate('http_request_duration_seconds_count')}",
        ratio=1.1, min_change=0.002, unit="s",
        why="Every request affects the mean, so it shows small changes first.",
    ),
    _comparison(
        name="http-latency-p99",
        query=_p99("namespace, pod, le", "http_request_duration_seconds"),
        ratio=1.25, min_change=0.005, spread=0.1, unit="s",
        why="Latency of the slowest requests; histogram buckets make it coarser than the mean.",
    ),
    _comparison(
        name="http-traffic", query=_pod_rate("http_requests_total"),
        direction="down", ratio_down=0.5, min_change=0.1, spread=0.15, unit="1/s",
        why="New pods that receive no traffic would otherwise pass the error checks.",
    ),
    _comparison(
        name="websocket-errors", query=_pod_rate("websocket_errors_total"),
        ratio=1.5, min_change=0.01, statistic="mean", unit="1/s",
        why="Dropped and refused connections, which HTTP status codes do not show.",
    ),
    _comparison(
        name="redis-latency",
        query=f"{_pod_rate('redis_commands_duration_seconds_total')} / "
        f"{_pod_rate('redis_commands_processed_total')}",
        ratio=1.25, min_change=0.0002, unit="s",
        why="A slow data store slows down all of its clients.",
    ),
    _limit(
        name="restarts", limit=0.5, unit="count",
        query="sum by (namespace, pod) "
        "(increase(kube_pod_container_status_restarts_total[$window])) > 0.5 or 0 * "
        "sum by (namespace, pod) (kube_pod_container_status_restarts_total)",
        why="A healthy container does not restart after its warm-up.",
    ),
    _limit(
        name="out-of-memory", limit=0.5, unit="count",
        query="sum by (namespace, pod) (increase(container_oom_events_total"
        f"{{{_CONTAINERS}}}[$window]))",
        why="Containers that were OOM-killed.",
    ),
    _limit(
        name="not-ready", limit=0.5, unit="ratio",
        query='1 - max by (namespace, pod) (kube_pod_status_ready{condition="true"}) '
        "unless on (namespace, pod) "
        'kube_pod_status_phase{phase=~"Succeeded|Failed"} == 1 '
        "unless on (namespace, pod) kube_pod_deletion_timestamp",
        why="Pods that are not Ready after their warm-up and are not terminating.",
    ),
    _limit(
        name="pod-start", by="node", limit=60.0, unit="s",
        query=(
            f"{_pod_start_p99('start')} < {_pod_start_p99('start_sli')} or "
            f"{_pod_start_p99('start_sli')} "
        "or "
        f"{_pod_start_p99('start')}"
        ),
        why="Pod startup time in the kubelet; same threshold as KubeletPodStartUpLatencyHigh.",
    ),
    _cluster_limit(
        name="api-errors", limit=0.01, unit="ratio",
        query=f'(sum(rate(apiserver_request_total{{code=~"5..",{_NON_HEALTH_REQUESTS}}}[$window])) '
        f"or vector(0)) / sum(rate(apiserver_request_total{{{_NON_HEALTH_REQUESTS}}}[$window]))",
    ),
    _cluster_limit(
        name="api-latency", limit=1.0, unit="s",
        # Kubernetes 1.26 renamed the metric from "slo" to "sli".
        query=f"{_p99('le', 'apiserver_request_sli_duration_seconds', _SINGLE_OBJECT_REQUESTS)} or "
        f"{_p99('le', 'apiserver_request_slo_duration_seconds', _SINGLE_OBJECT_REQUESTS)}",
        why="The latency SLO for single-object requests; LIST and WATCH are excluded.",
    ),
    _cluster_limit(
        name="api-rejected", limit=1.0, unit="1/s",
        query="sum(rate(apiserver_flowcontrol_rejected_requests_total[$window]))",
        why="API Priority and Fairness is rejecting requests: the API servers lack capacity.",
    ),
    _cluster_limit(
        name="etcd-fsync", limit=0.5, unit="s",
        query=_p99("instance, le", "etcd_disk_wal_fsync_duration_seconds"),
    ),
    _cluster_limit(
        name="etcd-commit", limit=0.25, unit="s",
        query=_p99("instance, le", "etcd_disk_backend_commit_duration_seconds"),
    ),
    _cluster_limit(
        name="etcd-round-trip", limit=0.15, unit="s",
        query=_p99("instance, le", "etcd_network_peer_round_trip_time_seconds"),
    ),
    _cluster_limit(
        name="etcd-leader", direction="down", limit=0.5, unit="count",
        query="max(etcd_server_has_leader)",
        why="No etcd member has a leader.",
    ),
    _cluster_limit(
        name="etcd-leader-changes", limit=4.5, unit="count",
        query="max(increase(etcd_server_leader_changes_seen_total[15m]))",
        why="An upgrade itself causes one leader change per member, plus one.",
    ),
    _cluster_limit(
        name="dns-errors", limit=0.01, unit="ratio",
        query='(sum(rate(coredns_dns_responses_total{rcode="SERVFAIL"}[$window])) or vector(0)) / '
        "sum(rate(coredns_dns_responses_total[$window]))",
    ),
    _cluster_limit(
        name="dns-latency", limit=0.5, unit="s",
        query=_p99("le", "coredns_dns_request_duration_seconds"),
    ),
    _cluster_limit(
        name="unschedulable", limit=0.5, unit="count",
        query='sum(min_over_time(scheduler_pending_pods{queue="unschedulable"}[5m]))',
        why="Pods unschedulable for 5 min; shorter waits are normal while a node is upgraded.",
    ),
)  # fmt: skip
