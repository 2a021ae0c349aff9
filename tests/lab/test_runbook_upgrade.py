"""One kubeadm upgrade with a closing maintenance window, Redis clients, prometheus-operator and
Chaos Mesh. A fixture runs the upgrade, and each test checks one of these parts."""

import json
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from lab.kubeadm.releases import plan_options
from lab.roles.load_balancer import NODE_PORTS
from lab.store import write
from support.lab.discovery import initialized_pawl
from support.lab.ecosystem.clients import Responses, http_get, traffic
from support.lab.ecosystem.cluster import WORKERS
from support.lab.ecosystem.workloads import Object
from support.lab.fault_injection import eventually
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import PROBES
from support.lab.machines import LabMaker
from support.lab.pawl_process import Event, Pawl, PawlRun
from support.lab.runbook import redis
from support.lab.runbook.cluster import CLIENTS, REDIS_PORT, SHIPPED, RunbookCluster, Software
from support.versions import NEW, OLD

REDIS, WEB = "pawl-lab/StatefulSet/redis", "pawl-lab/Deployment/web"
REDIS_POD, PROMETHEUS_POD = "pawl-lab/redis-0", "default/prometheus-lab-0"
CANARY_SOAK = f"nodes/{NEW}/default/soak"
POLICY = {"soak": {"node": 30}, "metric_checks": {"mode": "block", "interval": 5}}
PACK = {"pack": "shop", "checks": [{"name": "kill", "chaos_mesh": "kill.yaml", "seconds": 1}]}
POD_KILL = """
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata: {namespace: pawl-lab}
spec:
  action: pod-kill
  mode: fixed
  value: "2"
  selector: {namespaces: [pawl-lab], labelSelectors: {app: web}}
"""


@dataclass
class Upgrade:
    """The upgrade, and what the test observed without pawl. Times are Unix times."""

    cluster: RunbookCluster
    pawl: Pawl
    run: PawlRun = field(init=False)
    report: Any = field(init=False)
    web: Responses = field(init=False)
    redis_processes: dict[int, list[redis.Connection]] = field(init=False)
    nodes_while_waiting: list[Object] = field(init=False)
    reopened_at: float = field(init=False)
    experiment: subprocess.CompletedProcess[str] = field(init=False)
    experiment_ended_at: float = field(init=False)
    killed_pods: set[str] = field(init=False)

    def set_window(self, duration: str) -> None:
        """Configure a daily window that opened between one and two hours ago."""
        hour = (datetime.now(UTC) - timedelta(hours=1)).hour
        config = yaml.safe_load(self.pawl.config.read_text())
        window = {"rule": f"FREQ=DAILY;BYHOUR={hour}", "duration": duration, "zone": "UTC"}
        config["policy"]["window"] = [window]
        write(self.pawl.config, yaml.safe_dump(config), 0o600)

    def close_window_during_drain(self) -> None:
        """Close the window when Redis is evicted, and reopen it when the cluster is healthy."""
        self.run.until(matches(event="effect-done", effect="evict", target=REDIS_POD))
        self.set_window("1h")
        self.run.until(matches(event="run-ended"))
        self.nodes_while_waiting = self.cluster.get("nodes")
        wait_until_healthy(self.cluster.lab)
        self.cluster.wait_for_series('pawl_cluster_state{state="waiting"} == 1')
        self.reopened_at = time.time()
        self.set_window("8h")

    def kill_pods_during_soak(self, directory: Path) -> None:
        def web_pods() -> set[str]:
            pods = (pod["metadata"] for pod in self.cluster.get("pods", "-lapp=web"))
            return {pod["uid"] for pod in pods if "deletionTimestamp" not in pod}

        write(directory / "pack.yaml", yaml.safe_dump(PACK))
        write(directory / "kill.yaml", POD_KILL)
        self.run.until(matches(event="step-started", step=CANARY_SOAK))
        before = web_pods()
        self.experiment = self.pawl.ended("verify", "pack", str(directory / "pack.yaml"))
        self.experiment_ended_at, self.killed_pods = time.time(), before - web_pods()

    def events(self, **fields: str) -> list[Event]:
        return list(filter(matches(**fields), self.run.seen))

    def outages(self, application: str) -> list[Any]:
        rows = self.report["applications"]
        return [row for row in rows if row["application"] == application and row["observed"]]


def matches(**fields: str) -> Callable[[Event], bool]:
    return lambda event: all(event.get(key) == value for key, value in fields.items())


@pytest.fixture(scope="module")
def upgrade(lab_maker: LabMaker, tmp_path_factory: pytest.TempPathFactory) -> Upgrade:
    directory = tmp_path_factory.mktemp("runbook")
    software = Software(directory)
    lab = lab_maker("runbook", layout="kubeadm", kubernetes=OLD, workers=len(WORKERS))
    cluster = RunbookCluster(lab, directory)
    cluster.install(software)
    pawl = initialized_pawl(lab, directory, probes=PROBES, policy=POLICY, **cluster.settings)
    upgrade = Upgrade(cluster, pawl)
    upgrade.set_window("8h")
    pawl.plan(*plan_options(lab.spec))
    with (
        cluster.web_ui(pawl.config),
        software.chaos_controller(lab.dir.kubeconfig, directory),
        redis.observe(cluster.address, REDIS_PORT) as upgrade.redis_processes,
        traffic({WEB: partial(http_get, cluster.address, "/", NODE_PORTS["web"])}) as responses,
    ):
        upgrade.run, upgrade.web = PawlRun(pawl), responses[WEB]
        upgrade.close_window_during_drain()
        upgrade.kill_pods_during_soak(directory)
        upgrade.run.finish()
    upgrade.report = pawl.json("report", ok=(0, 1, 2, 3, 4))
    return upgrade


def test_upgrade_completes_without_unannounced_downtime(upgrade: Upgrade) -> None:
    upgrade.run.assert_completes()
    nodes = upgrade.cluster.get("nodes")
    assert {node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes} == {f"v{NEW}"}
    assert [row for row in upgrade.report["applications"] if row["result"] == "unannounced"] == []
    assert upgrade.web.outages() == []


def test_window_that_closes_during_a_drain_leaves_every_node_in_service(upgrade: Upgrade) -> None:
    stopped, *_ = upgrade.events(event="run-ended")
    assert stopped["outcome"] == "waiting", stopped
    workers = [n for n in upgrade.nodes_while_waiting if n["metadata"]["name"] in WORKERS]
    assert [node["status"]["nodeInfo"]["kubeletVersion"] for node in workers] == [f"v{OLD}"] * 2
    for node in workers:
        assert not node["spec"].get("unschedulable")
        assert {taint["effect"] for taint in node["spec"].get("taints", ())} <= {"PreferNoSchedule"}
    effects = upgrade.events(event="effect-done")
    assert [e for e in effects if stopped["at"] < e["at"] < upgrade.reopened_at] == []
    assert upgrade.run.done("cordon").count("worker-1") == 2
    first = min(upgrade.outages(REDIS), key=lambda row: row["at"])
    assert first["at"] + first["observed"] < upgrade.reopened_at, "the wait counts as downtime"


def test_redis_clients_reconnect_once_and_do_not_move_while_redis_is_down(
    upgrade: Upgrade, tmp_path: Path
) -> None:
    _, *moves = upgrade.redis_processes.values()
    figures = [{s: redis.summarize(move, s) for s in redis.STRATEGIES} for move in moves]
    (tmp_path / "reconnections.json").write_text(json.dumps(figures))
    assert len(moves) == upgrade.run.done("evict").count(REDIS_POD) >= 2
    assert {f["reconnections"] for move in figures for f in move.values()} == {CLIENTS}, figures
    for move in moves:
        new = [connection for connection in move if not connection.sessions]
        assert new, "no client moved after Redis"
        assert [c for c in new if c.failures and c.started < move[0].at] == []
    assert len(upgrade.outages(REDIS)) == len(moves)


def test_operator_configures_prometheus_with_the_shipped_rules(upgrade: Upgrade) -> None:
    _, rule_object = yaml.safe_load_all(SHIPPED.read_text())
    shipped = [rule["alert"] for group in rule_object["spec"]["groups"] for rule in group["rules"]]

    def health() -> dict[str, str]:
        groups = upgrade.cluster.prometheus("rules")["groups"]
        return {rule["name"]: rule["health"] for group in groups for rule in group["rules"]}

    labels = f'cluster="{upgrade.report["cluster"]}",state=~"done|problems"'
    with upgrade.cluster.web_ui(upgrade.pawl.config):
        upgrade.cluster.wait_for_series(f"pawl_cluster_state{{{labels}}} == 1")
    eventually("every rule is evaluated", lambda: "unknown" not in health().values())
    assert health() == dict.fromkeys(shipped, "ok")


def test_run_waits_for_metrics_while_a_drain_moves_prometheus(upgrade: Upgrade) -> None:
    evicted, _ = upgrade.events(event="effect-done", effect="evict", target=PROMETHEUS_POD)
    [next_node] = upgrade.events(event="step-started", step=f"nodes/{NEW}/upgrade/worker-2")
    evaluations = upgrade.events(event="metric-checks-evaluated")
    between = [e for e in evaluations if evicted["at"] < e["at"] < next_node["at"]]
    # A query reaches either no Prometheus, or the new one before its first scrape.
    assert {e["verdict"] for e in between if e["lacks_data"]} == {"inconclusive"}, between
    assert between[-1]["verdict"] == "pass"
    assert [e for e in evaluations if e["failed"]] == []


def test_pods_that_chaos_mesh_kills_in_a_soak_are_not_a_regression(upgrade: Upgrade) -> None:
    assert upgrade.experiment.returncode == 0, upgrade.experiment
    assert len(upgrade.killed_pods) == 2
    [soaked] = upgrade.events(event="step-done", step=CANARY_SOAK)
    assert upgrade.experiment_ended_at < soaked["at"]
    assert len(upgrade.events(event="step-started", step=CANARY_SOAK)) == 1
    assert upgrade.events(event="paused") == []
    assert upgrade.outages(WEB) == []
    assert [i for i in upgrade.report["incidents"] if WEB in json.dumps(i)] == []
