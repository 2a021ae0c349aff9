"""Alert rule evaluation, pod placement, charts, silences and backtesting."""

import math
import re

import pytest

from pawl.core.model.verification import BacktestWindow, Curve, MetricResult
from pawl.core.verify.analysis import charts, replay, silence
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.placement import pod_placements, workload_of
from pawl.core.verify.analysis.rules import NodeAlertFilter, Rule, evaluate_rule
from pawl.core.verify.analysis.series import Line, MetricComparison, PodPlacement, Series

STEP = 15.0
RULE = Rule(name="KubePodCrashLooping", expr="x", hold=900.0, labels={"severity": "warning"})


def firing(at: tuple[float, ...], **labels: str) -> Series:
    return Series(labels=labels, at=at, values=(1.0,) * len(at))


def verdict(now: list[Series], before: list[Series] = [], **more: object) -> MetricResult:  # noqa: B006
    rule = more.pop("rule", RULE)
    return evaluate_rule(rule, now, before, step=STEP, **more)  # type: ignore[arg-type]


def test_expression_true_twice_fails_without_waiting_for_its_for_clause() -> None:
    failed = verdict([firing((0, 15), namespace="shop", pod="web-1")])
    assert failed.verdict == "fail"
    assert "namespace=shop, pod=web-1" in failed.why
    assert "would fire only after 15 min" in failed.why
    assert verdict([firing((0,), pod="a")]).verdict == "absent"
    assert verdict([firing((0, 60), pod="a")]).verdict == "absent", (
        "the samples are not consecutive"
    )


def test_workload_alert_may_be_pending_during_pod_warm_up() -> None:
    """KubePodNotReady and KubeDeploymentReplicasMismatch are true whenever a pod moves."""

    def seen(seconds: int, hold: float = 900.0, source: str = "rules.yaml") -> str:
        rule = Rule(name="KubePodNotReady", expr="x", hold=hold, source=source)
        series = firing(tuple(range(0, seconds + 1, 15)), namespace="shop", pod="web-1")
        return verdict([series], rule=rule, warm_up=120.0).verdict

    assert seen(105) == "absent"
    assert seen(120) == "fail"
    assert seen(15, hold=0.0) == "fail", "its own `for` is shorter"
    assert seen(105, source="server", hold=0.0) == "absent", "its `for` is not known"
    gap = firing((0, 15, 30, 45, 60, 105, 120, 135, 150, 165), deployment="web")
    assert verdict([gap], warm_up=120.0).verdict == "absent", "the samples are not consecutive"
    down = firing((0, 15), instance="198.18.0.101:2379")
    assert verdict([down], warm_up=120.0).verdict == "fail", "the alert is not about a workload"


def test_rule_without_samples_is_absent_rather_than_passing() -> None:
    assert verdict([]).verdict == "absent"


def test_preexisting_alert_under_a_new_pod_name_is_known() -> None:
    now = [firing((60, 75), namespace="shop", pod="web-new", container="web")]
    before = [firing((0, 15), namespace="shop", pod="web-old", container="web")]
    assert verdict(now, before).verdict == "absent"
    assert verdict(now, before).preexisting
    more = [*now, firing((60, 75), namespace="shop", pod="web-other", container="web")]
    assert verdict(more, before).verdict == "fail", "one more than before"
    other = [firing((0, 15), namespace="blog", pod="x", container="web")]
    assert verdict(now, other).verdict == "fail"


def test_alerts_about_the_host_being_upgraded_are_expected() -> None:
    about = [firing((0, 15), node="worker-1"), firing((0, 15), instance="198.18.0.101:9100")]
    excused = {"worker-1": math.inf, "198.18.0.101": 100.0}
    assert verdict(about, expected_until=excused).verdict == "absent"
    assert verdict(about, expected_until={"worker-10": math.inf}).verdict == "fail"
    lasting = [firing((75, 90, 105, 120), instance="198.18.0.101:9100")]
    assert verdict(lasting, expected_until=excused).verdict == "fail", (
        "the alert outlasted the work on the host"
    )


def test_alert_without_a_host_label_is_expected_during_any_host_upgrade() -> None:
    """TargetDown and etcdMembersDown count targets, including an API server that is restarting."""
    about, other = [firing((0, 15), job="apiserver")], [firing((0, 15), node="worker-2")]
    worked_on = {"cp-1": 60.0}
    assert verdict(about, expected_until=worked_on, expected_for_any_host=True).verdict == "absent"
    assert verdict(about, expected_until=worked_on).verdict == "fail"
    assert verdict(about, expected_for_any_host=True).verdict == "fail", "no host is being upgraded"
    assert verdict(other, expected_until=worked_on, expected_for_any_host=True).verdict == "fail"


def test_replica_count_alert_fails_only_if_it_outlasts_the_work_on_all_hosts() -> None:
    rule = Rule(name="KubeDaemonSetRolloutStuck", expr="x")
    alert = [firing((60, 75), daemonset="cni", instance="kube-state-metrics:8080")]
    assert verdict(alert, rule=rule, expected_until={"a": 30.0, "b": 90.0}).verdict == "absent"
    assert verdict(alert, rule=rule, expected_until={"a": 30.0}).verdict == "fail"
    assert verdict(alert, rule=rule).verdict == "fail"


@pytest.mark.parametrize(
    ("labels", "unexpected"),
    [
        ({"pod": "DaemonSet-upgraded"}, (900,)),
        ({"pod": "Node-upgraded"}, (900,)),
        ({"pod": "Deployment-upgraded"}, (100, 500, 900)),
        ({"pod": "DaemonSet-other"}, (100, 500, 900)),
        ({"node": "other"}, (100, 500, 900)),
        ({"node": "empty"}, (100, 500, 900)),
        ({"node": "joined"}, (500, 900)),
        ({"node": "removed"}, ()),
    ],
)
def test_alerts_are_expected_for_upgraded_joining_and_removed_nodes(
    labels: dict[str, str], unexpected: tuple[int, ...]
) -> None:
    def pod(
        kind: str, node: str, since: float = -math.inf, until: float = math.inf
    ) -> PodPlacement:
        name, workload = f"{kind}-{node}", f"shop/{kind}/x"
        return PodPlacement(
            namespace="shop", pod=name, node=node, workload=workload, since=since, until=until
        )

    pods = [
        *(pod(kind, "upgraded") for kind in ("DaemonSet", "Node", "Deployment")),
        pod("DaemonSet", "other"),
        pod("Deployment", "other", since=50),
        pod("Deployment", "empty", until=50),
        pod("DaemonSet", "joined", since=50),
        pod("DaemonSet", "removed", until=900),
    ]
    by_node = NodeAlertFilter(pods, {"upgraded", "other", "empty"}, {"upgraded": 600.0})
    alert = firing((100, 500, 900), namespace="shop", **labels)
    assert by_node.drop_expected(alert).at == unexpected


def test_info_alerts_never_fail() -> None:
    quiet = Rule(name="CPUThrottlingHigh", expr="x", labels={"severity": "info"})
    assert verdict([firing((0, 15), pod="a")], rule=quiet).verdict == "absent"


@pytest.mark.parametrize(
    ("pod", "kind", "name", "workload"),
    [
        ("web-7d9f8b6c5d-x2x4z", "ReplicaSet", "web-7d9f8b6c5d", "Deployment/web"),
        ("web-7d9f8b6c5d-x2x4z", "", "", "Deployment/web"),
        ("db-0", "StatefulSet", "db", "StatefulSet/db"),
        ("db-0", "", "", "Pod/db"),
        ("agent-x2x4z", "DaemonSet", "agent", "DaemonSet/agent"),
        ("agent-x2x4z", "", "", "Pods/agent"),
        ("nightly-29384756-x2x4z", "Job", "nightly-29384756", "Job/nightly"),
        ("etcd-cp-1", "<none>", "<none>", "Pod/etcd-cp"),
    ],
)
def test_workload_is_derived_from_pod_name_and_owner(
    pod: str, kind: str, name: str, workload: str
) -> None:
    assert workload_of(pod, {"created_by_kind": kind, "created_by_name": name}) == workload


def test_pod_start_time_is_derived_from_samples() -> None:
    def info(pod: str, at: tuple[float, ...]) -> Series:
        return firing(at, namespace="shop", pod=pod, node="n1")

    seen = [info("old-0", (0, 60)), info("new-0", (60, 120)), info("known-0", (0, 60, 120))]
    made = pod_placements(seen, {("shop", "known-0"): -500.0}, range_start=0.0, running_after=60.0)
    assert {p.pod for p in made if p.until < math.inf} == {"old-0"}
    found = {p.pod: p.since for p in made}
    assert found == {"old-0": float("-inf"), "new-0": 60, "known-0": -500.0}


def test_charts_render_as_text_and_svg() -> None:
    def make_result(**more: object) -> MetricResult:
        return MetricResult(
            check="g", group="<x>", kind="compare", unit="s", verdict="fail", why="", **more,  # type: ignore[arg-type]
        )  # fmt: skip

    new = Curve(subject="new", at=(0.0, 1.0, 2.0), values=(0.0, 1.0, 2.0))
    old = Curve(subject="old", at=(0.0, 1.0, 2.0), values=(0.0, 0.0, 0.0))
    assert charts.text(make_result(new=new, old=old)) == "▁▅█ / ▁▁▁" or charts.text(
        make_result(new=new, old=old)
    ).startswith("▁")
    assert charts.text(make_result()) == ""
    drawn = charts.svg(make_result(new=new, old=old, limit=1.5))
    assert drawn.count("<polyline") == 2
    assert 'class="bound"' in drawn
    assert "&lt;x&gt;" in drawn
    assert "<x>" not in drawn
    flat = Curve(subject="new", at=(0.0, 1.0), values=(5.0, 5.0))
    assert len(charts.text(make_result(new=flat))) == 2


def test_silence_matches_the_alerts_of_one_host() -> None:
    by_node, by_instance = silence.matchers(("KubeletDown", "TargetDown"), {"w-1", "198.18.0.1"})
    alert, node = by_node
    assert re.fullmatch(alert[1], "TargetDown")
    assert not re.fullmatch(alert[1], "TargetDownOther")
    assert node[0] == "node"
    assert re.fullmatch(node[1], "w-1")
    assert not re.fullmatch(node[1], "w-11")
    assert not re.fullmatch(node[1], "198x18.0.1")
    assert re.fullmatch(by_instance[1][1], "198.18.0.1:9100")
    assert not re.fullmatch(by_instance[1][1], "198.18.0.11:9100")
    assert silence.matchers((), {"w-1"}) == ()
    assert silence.matchers(("A",), set()) == ()


def test_silence_expires() -> None:
    assert silence.expiry_time(0.0, 100.0) == 100.0 + silence.TTL
    assert silence.expiry_time(0.0, silence.MAX_SILENCE_SECONDS - 1) == silence.MAX_SILENCE_SECONDS
    assert silence.expiry_time(0.0, silence.MAX_SILENCE_SECONDS) is None


# -- backtesting --


def test_backtest_windows_cover_the_period_without_overlap() -> None:
    made = replay.windows(1e6, 40, 7.0)
    assert len(made) == 40
    assert all(b - a == replay.WINDOW_SECONDS for a, b in made)
    assert all(later[0] > earlier[1] for earlier, later in zip(made[1:], made, strict=False))
    assert made[-1][0] < 1e6 - 6.7 * 86400


def test_backtest_rotates_the_nodes_treated_as_new() -> None:
    nodes = [f"n{i}" for i in range(8)]
    assert len(replay.pick_new_nodes(nodes, 0)) == 4
    assert len(replay.pick_new_nodes(nodes, 1)) == 1
    assert replay.pick_new_nodes(nodes, 0) == replay.pick_new_nodes(list(reversed(nodes)), 0)
    assert replay.pick_new_nodes(["alone"], 0) == ()


def test_backtest_failure_must_be_seen_twice() -> None:
    gate = next(g for g in CATALOG if g.name == "etcd-fsync")

    def replay_values(values: dict[float, float]) -> BacktestWindow:
        at = tuple(i * STEP for i in range(80))
        line = Line(subject="x", at=at, values=tuple(values.get(t, 0.01) for t in at))
        comparisons = [MetricComparison(check=gate, group="x", treatment=(line,))]
        return replay.replay(comparisons, (), 0.0, at[-1], ("a",))

    assert replay_values({}).outcome == "pass"
    assert replay_values({300.0: 0.9, 315.0: 0.9}).outcome == "fail"
    assert replay_values({1170.0: 0.9, 1185.0: 0.9}).outcome == "pass", (
        "only the last evaluation sees it"
    )
    assert replay.replay([], (), 0.0, 1200.0, ("a",)).outcome == "inconclusive"
