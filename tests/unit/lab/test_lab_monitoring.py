"""The targets, metrics and permissions of the lab's Prometheus."""

import json
import re
from pathlib import Path

from lab import config, monitoring
from lab.spec import LabSpec
from lab.store import LabDir
from pawl.core.adapters.prometheus.rulefiles import load_rules
from pawl.core.model.plan import Target
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.preflight.checks import Facts
from pawl.core.preflight.checks.nodes import soak_lengths
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.checks import first_sample_deadline
from support.cluster_states import cluster

VERSIONS = {"kubernetes": "1.36.0", "etcd": "3.5.33"}
LAB = LabSpec(name="x", index=3, versions=VERSIONS, scrape=2.0)


def test_lab_has_a_monitoring_machine_only_when_requested() -> None:
    (monitor,) = [m for m in LAB.initial_machines() if m.role == "monitoring"]
    assert monitor.name == "monitor"
    assert monitor.components == {"kube-state-metrics": "2.15.0"}, (
        "its image must not contain Kubernetes"
    )
    plain = LabSpec(name="x", index=3, versions=VERSIONS)
    assert not [m for m in plain.initial_machines() if m.role == "monitoring"]


def test_targets_follow_the_machines(tmp_path: Path) -> None:
    directory = LabDir(tmp_path, "x")
    machines = LAB.initial_machines()
    monitoring.publish(LAB, directory, machines)

    def read(job: str) -> list[str]:
        listed = json.loads((directory.targets / f"{job}.json").read_text())
        return [f"{t['targets'][0]} {t['labels'].get('node', '')}".strip() for t in listed]

    assert read("etcd") == [f"198.18.3.{n}:2381" for n in (21, 22, 23)]
    assert read("scheduler") == [f"198.18.3.{n}:10259" for n in (51, 52, 53)]
    kubelets = [f"198.18.3.{100 + n}:10250 worker-{n}" for n in (1, 2, 3)]
    assert read("kubelet") == kubelets
    monitoring.publish(LAB, directory, [m for m in machines if m.name != "worker-2"])
    assert read("kubelet") == [kubelets[0], kubelets[2]]


def test_monitored_lab_needs_no_longer_soak(tmp_path: Path) -> None:
    """Its plan has no soak finding, so the demo does not take longer."""
    made = config.build(LAB, LabDir(tmp_path, "x"), LAB.initial_machines())
    assert made.metrics is not None
    assert made.policy.soak.node < first_sample_deadline(made.metrics)
    state = cluster()
    target = Target(kubernetes="1.37.0")
    assert list(soak_lengths(Facts(state=state, target=target, config=made))) == []


def test_stacked_etcd_member_is_scraped_on_its_control_plane_node(tmp_path: Path) -> None:
    stacked = LabSpec(name="x", index=3, versions=VERSIONS, scrape=2.0, topology="stacked")
    directory = LabDir(tmp_path, "x")
    monitoring.publish(stacked, directory, stacked.initial_machines())
    listed = json.loads((directory.targets / "etcd.json").read_text())
    assert [t["targets"] for t in listed] == [[f"198.18.3.{n}:2381"] for n in (51, 52, 53)]


def test_every_cluster_metric_used_by_a_check_is_kept() -> None:
    kept = {
        "apiserver_": ("apiserver",), "etcd_": ("etcd",), "scheduler_": ("scheduler",),
        "kubelet_": ("kubelet",), "container_": ("cadvisor",),
    }  # fmt: skip
    seen = set()
    for gate in CATALOG:
        for name in re.findall(r"\b[a-z]+_[a-z0-9_]{4,}\b(?=[{\[)])", gate.query):
            for prefix, (job,) in kept.items():
                if name.startswith(prefix):
                    seen.add(name)
                    assert re.fullmatch(monitoring.KEPT[job], name), f"{gate.name} reads {name}"
    assert len(seen) >= 14, "the pattern above no longer finds the metric names"


def test_monitoring_cannot_write_or_read_secrets() -> None:
    rules = [r for item in monitoring.access() for r in item.get("rules", ())]
    assert rules
    assert {v for r in rules for v in r["verbs"]} <= {"get", "list", "watch"}
    resources = {name for r in rules for name in r.get("resources", ())}
    assert "pods" in resources
    assert not resources & {"secrets", "configmaps", "*", "nodes/proxy"}


def test_lab_alert_rules_have_the_names_that_pawl_silences(tmp_path: Path) -> None:
    path = tmp_path / "rules.yml"
    path.write_text(json.dumps(monitoring.rules()))
    names = {r.name for r in load_rules([str(path)])}
    assert names <= set(MetricsConfig(url="https://x").silenced_alerts)


def test_control_plane_is_scraped_less_often_than_workloads() -> None:
    config = monitoring.prometheus(LAB)
    jobs = {j["job_name"]: j for j in config["scrape_configs"]}
    assert config["global"]["scrape_interval"] == "2000ms"
    assert jobs["apiserver"]["scrape_interval"] == "5000ms"
    assert jobs["kubelet"]["scheme"] == "https"
    assert "tls_config" not in jobs["etcd"], "an etcd client certificate grants access to all data"


def test_prometheus_requires_a_client_certificate() -> None:
    served = monitoring.web("serving")["tls_server_config"]
    assert served["client_auth_type"] == "RequireAndVerifyClientCert"
