"""The shipped gates. Metrics that a cluster does not have are said to be absent, and do not judge.

Numbers: the allowed effects of a compared metric are about twice what equal nodes differ by; the
limits of etcd are those of its mixin (fsync 0.5 s, commit 0.25 s, round trip 0.15 s at P99), the
API server's those of the Kubernetes SLOs (1 s for a single object) and 1 % of errors. Each can be
overridden in pawl.yaml under `metrics.gates`.
"""

from __future__ import annotations

from functools import partial

from pawl.measure.gates import Gate

MIB = 1024.0 * 1024.0

_CONTAINERS = 'container!="",container!="POD"'
_READS = 'verb=~"GET|POST|PUT|PATCH|DELETE",subresource!~"/.*|proxy|attach|log|exec|portforward"'
_ASKED = 'subresource!~"/.*"'
"""Without /readyz, /livez and /healthz: an API server counts them among its requests, with their
path as the subresource (k8s.io/apiserver pkg/server/healthz; kubernetes-mixin#560). One that drains
or starts says 500 to each balancer and kubelet that asks, as it should."""


_Compared = partial(Gate, kind="compare")
"""Pods on new nodes against pods on old ones."""
_Limited = partial(Gate, kind="limit")
_OfCluster = partial(_Limited, by="cluster")


def _each(metric: str, labels: str = "") -> str:
    """Return the query for how fast a counter of each pod rises."""
    return f"sum by (namespace, pod) (rate({metric}{labels and f'{{{labels}}}'}[$window]))"


def _p99(by: str, metric: str, labels: str = "") -> str:
    """Return the query for the 99th percentile of a histogram."""
    rate = f"rate({metric}_bucket{labels and f'{{{labels}}}'}[$window])"
    return f"histogram_quantile(0.99, sum by ({by}) ({rate}))"


def _share(codes: str) -> str:
    """Return the query for the share of requests whose label `code` or `status` matches."""
    metric = "http_requests_total"
    everything = _each(metric)
    return (
        f"({_each(metric, f'code{codes}')} or {_each(metric, f'status{codes}')} "
        f"or 0 * {everything}) / {everything}"
    )


def _starts(what: str) -> str:
    """P99 of one of the kubelet's two clocks for a pod's start, 0 where none has started. Each errs
    upwards alone, so the lesser of them is judged.

    `start` (from when the kubelet first saw the pod) includes the pull of its images. `start_sli`
    takes that off, but begins with the pod's creation, so that waiting for a node counts
    (kubernetes#131733), and ends with a watch event after the status was written. Where the event
    of that very write came first, it is the next one, whenever the pod is touched again: seen as
    71 s for a pod that ran after 1.5 s (kubelet 1.36.0, pod_startup_latency_tracker.go).
    """
    seconds = f"kubelet_pod_{what}_duration_seconds"
    return (
        f"(histogram_quantile(0.99, sum by (node, instance, le) (rate({seconds}_bucket[5m]))) >= 0 "
        f"or 0 * sum by (node, instance) ({seconds}_count))"
    )


CATALOG: tuple[Gate, ...] = (
    _Compared(
        name="cpu",
        query=_each("container_cpu_usage_seconds_total", _CONTAINERS),
        worse="both", ratio=1.3, ratio_down=0.5, change=0.02, unit="cores",
        why="The same work should cost the same.",
    ),
    _Compared(
        name="memory",
        query=f"sum by (namespace, pod) (container_memory_working_set_bytes{{{_CONTAINERS}}})",
        worse="both", ratio=1.3, ratio_down=0.25, change=32 * MIB, unit="bytes",
        why="Young pods use less than old ones, so the lower bound is wide.",
    ),
    Gate(
        name="memory-leak", kind="trend",
        query=f"sum by (namespace, pod) (container_memory_working_set_bytes{{{_CONTAINERS}}})",
        ratio=1.1, change=8 * MIB, unit="bytes",
        why="Growth that does not slow down, and that pods on old nodes do not show.",
    ),
    _Compared(
        name="cpu-throttled",
        query=f"{_each('container_cpu_cfs_throttled_periods_total', _CONTAINERS)} / "
        f"{_each('container_cpu_cfs_periods_total', _CONTAINERS)}",
        ratio=1.5, change=0.05, level="mean", unit="ratio",
        why="A limit that was enough before must be enough now.",
    ),
    _Compared(
        name="http-5xx", query=_share('=~"5.."'),
        ratio=1.5, change=0.001, level="mean", unit="ratio",
        why="Errors that the service itself admits.",
    ),
    _Compared(
        name="http-non-2xx", query=_share('!~"2..|"'),
        ratio=1.5, change=0.01, level="mean", unit="ratio",
        why="Redirects and refusals are answers, but a jump in them is news.",
    ),
    _Compared(
        name="http-latency",
        query=f"{_each('http_request_duration_seconds_sum')} / "
        f"{_each('http_request_duration_seconds_count')}",
        ratio=1.1, change=0.002, unit="s",
        why="The mean moves with every request, so it tells a small change soonest.",
    ),
    _Compared(
        name="http-latency-p99",
        query=_p99("namespace, pod, le", "http_request_duration_seconds"),
        ratio=1.25, change=0.005, spread=0.1, unit="s",
        why="What the slowest users see; coarser than the mean, by the histogram's buckets.",
    ),
    _Compared(
        name="http-traffic", query=_each("http_requests_total"),
        worse="down", ratio_down=0.5, change=0.1, spread=0.15, unit="1/s",
        why="New pods that get no traffic have no errors either.",
    ),
    _Compared(
        name="websocket-errors", query=_each("websocket_errors_total"),
        ratio=1.5, change=0.01, level="mean", unit="1/s",
        why="Broken and refused connections, which no HTTP status tells.",
    ),
    _Compared(
        name="redis-latency",
        query=f"{_each('redis_commands_duration_seconds_total')} / "
        f"{_each('redis_commands_processed_total')}",
        ratio=1.25, change=0.0002, unit="s",
        why="A store slows all that use it.",
    ),
    _Limited(
        name="restarts", limit=0.5, unit="count",
        query="sum by (namespace, pod) "
        "(increase(kube_pod_container_status_restarts_total[$window])) > 0.5 or 0 * "
        "sum by (namespace, pod) (kube_pod_container_status_restarts_total)",
        why="A container that runs well does not restart once it has warmed up.",
    ),
    _Limited(
        name="out-of-memory", limit=0.5, unit="count",
        query="sum by (namespace, pod) (increase(container_oom_events_total"
        f"{{{_CONTAINERS}}}[$window]))",
        why="Killed for memory.",
    ),
    _Limited(
        name="not-ready", limit=0.5, unit="ratio",
        query='1 - max by (namespace, pod) (kube_pod_status_ready{condition="true"}) '
        "unless on (namespace, pod) "
        'kube_pod_status_phase{phase=~"Succeeded|Failed"} == 1 '
        "unless on (namespace, pod) kube_pod_deletion_timestamp",
        why="Running but not ready, after its warm-up, and not on its way out.",
    ),
    _Limited(
        name="pod-start", by="node", limit=60.0, unit="s",
        query=f"{_starts('start')} < {_starts('start_sli')} or {_starts('start_sli')} "
        f"or {_starts('start')}",
        why="What the kubelet needs for a pod; the bound is KubeletPodStartUpLatencyHigh's.",
    ),
    _OfCluster(
        name="api-errors", limit=0.01, unit="ratio",
        query=f'(sum(rate(apiserver_request_total{{code=~"5..",{_ASKED}}}[$window])) '
        f"or vector(0)) / sum(rate(apiserver_request_total{{{_ASKED}}}[$window]))",
    ),
    _OfCluster(
        name="api-latency", limit=1.0, unit="s",
        # Kubernetes 1.26 renamed the metric from "slo" to "sli".
        query=f"{_p99('le', 'apiserver_request_sli_duration_seconds', _READS)} or "
        f"{_p99('le', 'apiserver_request_slo_duration_seconds', _READS)}",
        why="The SLO of a single object; LIST and WATCH are left out.",
    ),
    _OfCluster(
        name="api-rejected", limit=1.0, unit="1/s",
        query="sum(rate(apiserver_flowcontrol_rejected_requests_total[$window]))",
        why="Priority and fairness turns requests away: the API servers are too few.",
    ),
    _OfCluster(
        name="etcd-fsync", limit=0.5, unit="s",
        query=_p99("instance, le", "etcd_disk_wal_fsync_duration_seconds"),
    ),
    _OfCluster(
        name="etcd-commit", limit=0.25, unit="s",
        query=_p99("instance, le", "etcd_disk_backend_commit_duration_seconds"),
    ),
    _OfCluster(
        name="etcd-round-trip", limit=0.15, unit="s",
        query=_p99("instance, le", "etcd_network_peer_round_trip_time_seconds"),
    ),
    _OfCluster(
        name="etcd-leader", worse="down", limit=0.5, unit="count",
        query="max(etcd_server_has_leader)",
        why="No member knows a leader.",
    ),
    _OfCluster(
        name="etcd-leader-changes", limit=4.5, unit="count",
        query="max(increase(etcd_server_leader_changes_seen_total[15m]))",
        why="One for each member and one more is what an upgrade itself needs.",
    ),
    _OfCluster(
        name="dns-errors", limit=0.01, unit="ratio",
        query='(sum(rate(coredns_dns_responses_total{rcode="SERVFAIL"}[$window])) or vector(0)) / '
        "sum(rate(coredns_dns_responses_total[$window]))",
    ),
    _OfCluster(
        name="dns-latency", limit=0.5, unit="s",
        query=_p99("le", "coredns_dns_request_duration_seconds"),
    ),
    _OfCluster(
        name="unschedulable", limit=0.5, unit="count",
        query='sum(min_over_time(scheduler_pending_pods{queue="unschedulable"}[5m]))',
        why="Pods that find no node for 5 min; for less, some wait until theirs is back.",
    ),
)  # fmt: skip
