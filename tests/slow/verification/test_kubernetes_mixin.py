"""The real kubernetes-mixin alerts, evaluated by real Prometheus, in simulated upgrades.

A first run records when each node is unavailable. The test derives metrics from that timeline and
loads them into Prometheus. The same run is then repeated with the rules enabled.
"""

import os
import subprocess
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.adapters.prometheus import PrometheusMetrics
from pawl.core.adapters.prometheus.rulefiles import load_rules
from pawl.core.engine.effects import Effect, NoHook
from pawl.core.model.events import RunEnded
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.policy import MetricChecksPolicy, PolicyConfig, SoakConfig
from pawl.core.model.verification import MetricResult
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.series import MetricComparison, Series, between
from pawl.core.verify.checks.collector import MetricsCollector
from pawl.core.verify.checks.monitor import MetricCheckSetup
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import EPOCH, run_virtual
from support.groups import replacing
from support.lab.prometheus import binary, prometheus, query_prometheus
from support.sim.clusters import prepare_node_upgrade
from support.sim.harness import build_plan, run_plan
from support.sim.metrics_server import SimMetrics

pytestmark = pytest.mark.full

CONFIG = MetricsConfig(url="http://sim")
POLICY = PolicyConfig(
    approvals=(),
    soak=SoakConfig(node=600.0),
    metric_checks=MetricChecksPolicy(mode="block"),
)
OLD, NEW = "1.36.0", "1.37.0"
REBOOT_SECONDS, JOIN_SECONDS = 240.0, 180.0
KSM = 'job="kube-state-metrics",instance="10.244.0.9:8080"'
ROUTINE_ALERTS = {
    *("Watchdog", "TargetDown", "KubeVersionMismatch", "KubePodNotReady", "KubeNodeUnreachable"),
    *("KubeDaemonSetRolloutStuck", "KubeDeploymentReplicasMismatch", "KubeAggregatedAPIErrors"),
    *("KubePdbNotEnoughHealthyPods", "KubeCPUOvercommit"),
}
Results = Mapping[str, tuple[Series, ...]]


def rule_files() -> list[str]:
    manifests = Path(os.environ.get("PAWL_TEST_KUBE_PROMETHEUS", ""), "manifests")
    assert manifests.is_dir(), "Set PAWL_TEST_KUBE_PROMETHEUS to a checkout of kube-prometheus."
    names = ("kubernetesControlPlane", "kubePrometheus")
    return [str(manifests / f"{name}-prometheusRule.yaml") for name in names]


class ReplayedMetrics(SimMetrics):
    """Returns stored query results, because virtual time does not wait for network requests."""

    results: Results

    async def range(self, query: str, start: float, end: float, step: float) -> tuple[Series, ...]:
        if query not in self.results:
            return await super().range(query, start, end, step)
        return tuple(part for s in self.results[query] if (part := between(s, start, end)).at)

    async def query(self, query: str, at: float) -> tuple[Series, ...]:
        latest = await self.range(query, at - CONFIG.step, at, CONFIG.step)
        return tuple(replace(s, at=(at,), values=s.values[-1:]) for s in latest)


class SlowReboot(NoHook):
    async def after(self, effect: Effect) -> None:
        if effect.name == "cordon":
            await anyio.sleep(REBOOT_SECONDS)


async def evaluate_inline(comparisons: Sequence[MetricComparison]) -> tuple[MetricResult, ...]:
    return evaluate_checks(comparisons)


class Upgrade:
    """An upgrade of three workers. `samples` holds the OpenMetrics lines of each series."""

    def __init__(self, strategy: str, fault: str) -> None:
        self.strategy, self.fault = strategy, fault
        self.samples: dict[str, list[str]] = defaultdict(list)
        self.end = EPOCH
        self._joined: dict[str, float] = {}
        self._disrupted_scrapes = self._api_errors = 0

    async def run(self, results: Results) -> RunEnded:
        self.cluster = cluster = SimCluster(workers=3, policy=POLICY)
        cluster.config = replace(cluster.config, metrics=CONFIG)
        plan = build_plan(cluster, replacing(prepare_node_upgrade(cluster), method=self.strategy))
        metrics = ReplayedMetrics(cluster.world, OLD)
        metrics.results = results
        checks = [check for check in CATALOG if check.name == "etcd-fsync"]
        rules = load_rules(rule_files(), CONFIG.expected_alerts) if results else ()
        session = cluster.session("me")
        session.health_checks = MetricCheckSetup(
            collector=MetricsCollector(metrics, CONFIG, checks, rules), evaluator=evaluate_inline
        )
        async with anyio.create_task_group() as group:
            group.start_soon(self._scrape)
            await anyio.sleep(600)  # the baseline
            ended = await run_plan(cluster, plan, session=session, hook=SlowReboot())
            await anyio.sleep(60)
            group.cancel_scope.cancel()
        return ended

    async def _scrape(self) -> None:
        while True:
            for series, value in self._series():
                self.samples[series].append(f"{series} {value:d} {self.end:.0f}\n")
            await anyio.sleep(CONFIG.step)
            self.end += CONFIG.step

    def _series(self) -> Iterator[tuple[str, int]]:
        nodes = self.cluster.world.nodes.values()
        has_canary = any(node.kubelet == NEW and not node.unschedulable for node in nodes)
        missing = 0
        for node in nodes:
            joined = self._joined.setdefault(node.name, self.end)
            down = node.unschedulable or (joined > EPOCH and self.end < joined + JOIN_SECONDS)
            missing += down
            lost = has_canary and self.fault == "KubeNodeUnreachable" and node.name == "worker-3"
            yield from node_series(node.name, node.kubelet, node.unschedulable, down, down or lost)
        self._disrupted_scrapes = self._disrupted_scrapes + 1 if missing else 0
        is_moving_pods = 0 < self._disrupted_scrapes <= 3
        self._api_errors += is_moving_pods
        cni, web = f'{{{KSM},daemonset="cni"}}', f'{{{KSM},deployment="web"}}'
        pdb = f'{{{KSM},poddisruptionbudget="db"}}'
        yield f"kube_daemonset_status_desired_number_scheduled{cni}", 3
        yield f"kube_daemonset_status_updated_number_scheduled{cni}", 3
        yield f"kube_daemonset_status_number_available{cni}", 3 - missing
        yield f"kube_deployment_spec_replicas{web}", 30
        yield f"kube_deployment_status_replicas_updated{web}", 30
        is_short = has_canary and self.fault == "KubeDeploymentReplicasMismatch"
        yield f"kube_deployment_status_replicas_available{web}", 30 - missing - is_short
        yield f"kube_poddisruptionbudget_status_desired_healthy{pdb}", 1
        yield f"kube_poddisruptionbudget_status_current_healthy{pdb}", not is_moving_pods
        yield "namespace_cpu:kube_pod_container_resource_requests:sum", 1 + 20 * is_moving_pods
        server = 'job="apiserver",instance="192.0.2.1:6443"'
        yield f"aggregator_unavailable_apiservice_total{{{server}}}", self._api_errors
        for job in ("apiserver", "kube-scheduler", "kube-controller-manager", "kube-proxy"):
            yield f'up{{job="{job}"}}', 1
        crash = f'{{{KSM},namespace="shop",pod="web-1",reason="CrashLoopBackOff"}}'
        is_crashing = has_canary and self.fault == "KubePodCrashLooping"
        yield f"kube_pod_container_status_waiting_reason{crash}", is_crashing


def node_series(
    name: str, version: str, cordoned: bool, down: bool, unreachable: bool
) -> Iterator[tuple[str, int]]:
    """Yield the metrics of a node and of its DaemonSet pod."""
    node, pod = f'{KSM},node="{name}"', f'{KSM},namespace="kube-system",pod="cni-{name}"'
    yield f'up{{job="kubelet",metrics_path="/metrics",node="{name}"}}', not down
    yield f'kubernetes_build_info{{node="{name}",git_version="v{version}"}}', 1
    yield f"kube_node_spec_unschedulable{{{node}}}", cordoned
    yield f'kube_node_status_allocatable{{{node},resource="cpu"}}', 2
    yield f'kube_node_status_condition{{{node},condition="Ready",status="true"}}', not down
    taint = 'key="node.kubernetes.io/unreachable",effect="NoSchedule"'
    yield f"kube_node_spec_taint{{{node},{taint}}}", unreachable
    owner = 'created_by_kind="DaemonSet",created_by_name="cni"'
    yield f'kube_pod_info{{{pod},node="{name}",{owner}}}', 1
    yield f'kube_pod_owner{{{pod},owner_kind="DaemonSet"}}', 1
    yield f'kube_pod_status_phase{{{pod},phase="Pending"}}', down


def evaluate_rules(upgrade: Upgrade, directory: Path) -> Results:
    """Record an upgrade's metrics, and return Prometheus's results for every rule."""
    ended = run_virtual(upgrade.run({}))
    assert ended.outcome == "done", ended.why
    lines = [line for series in upgrade.samples.values() for line in series]
    (directory / "samples").write_text("".join(lines) + "# EOF\n")
    command = [binary("promtool"), "tsdb", "create-blocks-from", "openmetrics", "samples", "data"]
    subprocess.run(command, cwd=directory, check=True)
    queries = [CONFIG.placement, *(rule.expr for rule in load_rules(rule_files()))]

    async def query_all(server: PrometheusMetrics) -> Results:
        return {q: await server.range(q, EPOCH, upgrade.end, CONFIG.step) for q in queries}

    # Imported samples have no staleness markers, so a short lookback ends the series instead.
    for url in prometheus(directory, {}, "--query.lookback-delta=10s"):
        results: Results = query_prometheus(url, query_all)
    return results


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
def test_alerts_of_a_healthy_upgrade_do_not_pause_it(strategy: str, tmp_path: Path) -> None:
    results = evaluate_rules(Upgrade(strategy, ""), tmp_path)
    assert {rule.name for rule in load_rules(rule_files()) if results[rule.expr]} >= ROUTINE_ALERTS
    ended = run_virtual(Upgrade(strategy, "").run(results))
    assert ended.outcome == "done", ended.why


@pytest.mark.parametrize(
    "alert", ["KubePodCrashLooping", "KubeNodeUnreachable", "KubeDeploymentReplicasMismatch"]
)
def test_alert_after_the_canary_pauses_the_run(alert: str, tmp_path: Path) -> None:
    results = evaluate_rules(Upgrade("in-place", alert), tmp_path)
    upgrade = Upgrade("in-place", alert)
    ended = run_virtual(upgrade.run(results))
    assert ended.outcome == "paused", ended.why
    assert f"the expression of {alert}" in ended.why
    assert sum(node.kubelet == NEW for node in upgrade.cluster.world.nodes.values()) == 1
