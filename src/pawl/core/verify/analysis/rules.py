"""Use the expressions of Prometheus alerting rules as metric checks.

Most useful kubernetes-mixin rules wait `for: 15m` before they fire, but upgrading a host takes
about three minutes. pawl therefore evaluates the expression itself and fails after two consecutive
true samples.

An expression about a workload must stay true for the pod warm-up period, because a rescheduled pod
is briefly Pending and its Deployment is short of a replica (KubePodNotReady,
KubeDeploymentReplicasMismatch). An empty result looks the same as missing data, so an inactive rule
never counts as a pass.
"""

import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise

import msgspec

from pawl.core.model.plural import counted
from pawl.core.model.verification import MetricResult
from pawl.core.verify.analysis.curve import downsample
from pawl.core.verify.analysis.placement import stays_on_node
from pawl.core.verify.analysis.series import Line, PodPlacement, Series, between

VOLATILE_LABELS = frozenset(
    {"pod", "instance", "node", "uid", "pod_ip", "host_ip", "endpoint", "id"}
)
"""Labels that change when a pod moves. They are ignored when matching an alert to earlier ones."""
WORKLOAD_LABELS = frozenset(
    {"pod", "container", "deployment", "statefulset", "daemonset", "replicaset", "job_name"}
    | {"poddisruptionbudget", "horizontalpodautoscaler"}
)
"""The Prometheus labels that show that an alert's time series is about a workload, which an upgrade
may reschedule."""
INFORMATIONAL_SEVERITIES = frozenset({"info", "none"})
"""Alert severities that do not page anyone."""
ALERT_GRACE_SECONDS = 300.0
"""Seconds after a step ends, or a node joins, during which alerts about the host are expected."""
MAINTENANCE_ALERTS = frozenset(
    {
        # Consecutive drains and reboots keep a workload short of at least one pod.
        *("KubeDaemonSetRolloutStuck", "KubeDaemonSetNotScheduled", "KubeDaemonSetMisScheduled"),
        *("KubeDeploymentReplicasMismatch", "KubeStatefulSetReplicasMismatch"),
        # Surge pods add requests, and a replacement removes a node's capacity.
        *("KubeCPUOvercommit", "KubeMemoryOvercommit"),
        # Every API server reports that a drain has moved metrics-server.
        *("KubeAggregatedAPIErrors", "KubeAggregatedAPIDown"),
        # The only instance of a component restarts, or an instance gets a new address.
        *("KubeAPIDown", "KubeSchedulerDown", "KubeControllerManagerDown", "KubeProxyDown"),
        *("KubeAPIInstanceUnreachable", "KubeSchedulerInstanceUnreachable"),
        "KubeControllerManagerInstanceUnreachable",
    }
)
"""The kubernetes-mixin alerts that the upgrade of a host triggers, but whose labels do not identify
that host. They are expected for as long as alerts about any host are."""


class Rule(msgspec.Struct, frozen=True, kw_only=True):
    """A Prometheus alerting rule.

    `hold` is the rule's `for` duration in seconds, which pawl does not wait for. `source` is the
    name of the rule file, or "server".
    """

    name: str
    expr: str
    hold: float = 0.0
    labels: dict[str, str] = {}
    summary: str = ""
    source: str = ""

    @property
    def is_informational(self) -> bool:
        return self.labels.get("severity", "") in INFORMATIONAL_SEVERITIES


def evaluate_rule(
    rule: Rule,
    now: Sequence[Series],
    before: Sequence[Series],
    *,
    step: float,
    expected_until: Mapping[str, float] | None = None,
    expected_for_any_host: bool = False,
    warm_up: float = 0.0,
) -> MetricResult:
    """Fail if an alerting rule's expression has become true since the upgrade started.

    Args:
        now: The expression's series during the upgrade, with a point wherever it was true.
        before: The expression's series from before the upgrade.
        step: Seconds between samples.
        expected_until: Until when alerts about a host are expected, keyed by host name and address.
        expected_for_any_host: Whether upgrading any host triggers this alert, even if the alert has
            no host label (such as TargetDown).
        warm_up: Seconds that an alert about a workload is tolerated, unless the rule's `for`
            duration is shorter.
    """
    if rule.name in MAINTENANCE_ALERTS and expected_until:
        now = [between(s, max(expected_until.values()), math.inf) for s in now]
    unexpected = (
        _drop_expected_samples(s, expected_until or {}, expected_for_any_host) for s in now
    )
    active = [s for s in unexpected if _is_sustained(s, step, _tolerated_seconds(rule, s, warm_up))]
    preexisting = Counter(_alert_identity(s) for s in before if _is_sustained(s, step))
    fresh = []
    for series in active:
        if preexisting[_alert_identity(series)] > 0:
            preexisting[_alert_identity(series)] -= 1
        else:
            fresh.append(series)
    if fresh and not rule.is_informational:
        first = fresh[0]
        more = f" and {len(fresh) - 1} more" if len(fresh) > 1 else ""
        summary = f" ({rule.summary})" if rule.summary else ""
        why = (
            f"the expression of {rule.name}{summary} is true for {_format_labels(first)}{more} in "
            f"{counted(len(first.at), 'sample')}; the alert itself would fire only after "
            f"{rule.hold / 60:.0f} min."
        )
        return _build_result(rule, _format_labels(first), "fail", why, first)
    if fresh:
        why = (
            f"{rule.name} is true for {_format_labels(fresh[0])}, but its severity is "
            "informational."
        )
        return _build_result(rule, "", "absent", why, fresh[0])
    if active:
        why = (
            f"{rule.name} is true for {_format_labels(active[0])}, as it was before the upgrade, "
            "so it is not counted as a regression."
        )
        return _build_result(rule, "", "absent", why, active[0], known=True)
    why = f"{rule.name} is inactive, which does not count as a pass."
    return _build_result(rule, "", "absent", why, None)


class NodeAlertFilter:
    """Uses pod placements to drop the alert samples that are expected because of a node.

    An alert about a DaemonSet pod or static pod counts as an alert about its node, because these
    pods stay on a drained node. Alerts are also expected for a node that has just joined or no
    longer exists. A plan cannot list those nodes, because their names are unknown in advance.

    Args:
        pods: The pods that have run since an hour before the upgrade.
        nodes: The names of the cluster's nodes.
        expected_until: Until when alerts about a host are expected, as for `evaluate_rule`.
    """

    def __init__(
        self,
        pods: Sequence[PodPlacement],
        nodes: Collection[str],
        expected_until: Mapping[str, float],
    ) -> None:
        self._expected_until = expected_until
        self._node_of = {(p.namespace, p.pod): p.node for p in pods if stays_on_node(p.workload)}
        existing = {*nodes, *(p.node for p in pods if p.until == math.inf)}
        self._settled_at = dict.fromkeys((p.node for p in pods), math.inf)
        for p in pods:
            if p.node in existing:  # a node gets its first DaemonSet pod when it joins
                settled_at = p.since + ALERT_GRACE_SECONDS
                self._settled_at[p.node] = min(self._settled_at[p.node], settled_at)

    def drop_expected(self, series: Series) -> Series:
        """Return an alert's series without the expected samples."""
        labels = series.labels
        pod = labels.get("namespace", ""), labels.get("pod", "")
        node = labels.get("node") or self._node_of.get(pod, "")
        until = max(d.get(node, -math.inf) for d in (self._expected_until, self._settled_at))
        return between(series, until, math.inf)


def _tolerated_seconds(rule: Rule, series: Series, warm_up: float) -> float:
    if WORKLOAD_LABELS.isdisjoint(series.labels):
        return 0.0
    return warm_up if rule.source == "server" else min(rule.hold, warm_up)


def _is_sustained(series: Series, step: float, min_seconds: float = 0.0) -> bool:
    """Return whether the alert holds at two consecutive samples and for `min_seconds` seconds."""
    since = series.at[0] if series.at else 0.0
    for a, b in pairwise(series.at):
        if b - a > 1.5 * step:
            since = b
        elif b - since >= min_seconds:
            return True
    return False


def _drop_expected_samples(
    series: Series, expected_until: Mapping[str, float], expected_for_any_host: bool
) -> Series:
    """Drop an alert's samples from the period in which the alert is expected because its host was
    being upgraded."""
    host_labels = [series.labels.get(key, "") for key in ("node", "instance", "host", "nodename")]
    names = {name for value in host_labels if value for name in (value, value.rsplit(":", 1)[0])}
    if expected_for_any_host and not names:
        names = {*expected_until}
    until = max((expected_until[name] for name in names & expected_until.keys()), default=None)
    return series if until is None else between(series, until, math.inf)


def _alert_identity(series: Series) -> tuple[tuple[str, str], ...]:
    return tuple(sorted((k, v) for k, v in series.labels.items() if k not in VOLATILE_LABELS))


def _format_labels(series: Series) -> str:
    hidden = {"__name__", "alertname", "alertstate", "severity", "job", "prometheus"}
    pairs = [f"{k}={v}" for k, v in sorted(series.labels.items()) if k not in hidden and v]
    return ", ".join(pairs[:4]) or "the cluster"


def _build_result(
    rule: Rule, group: str, verdict: str, why: str, series: Series | None, *, known: bool = False
) -> MetricResult:
    line = Line(subject="", at=series.at, values=series.values) if series else None
    return MetricResult(
        check=f"rule {rule.name}",
        group=group or "the cluster",
        kind="limit",
        unit="count",
        verdict="fail" if verdict == "fail" else "absent",
        why=why,
        treatment=series.values[-1] if series else None,
        samples=(len(series.at) if series else 0, 0),
        preexisting=known,
        new=downsample(line) if line else None,
    )
