"""Upgrade and roll back kubeadm clusters during random faults (docs/project/fault-campaign.md).

Set PAWL_TEST_SEEDS to choose the seeds, for example "3" to repeat one schedule.
"""

import json
import os
import shutil
import time
from collections.abc import Iterator
from itertools import zip_longest
from pathlib import Path

import pytest
from anyio.from_thread import start_blocking_portal

from lab.chaos import Chaos
from lab.cluster import Lab
from lab.workloads import NAMESPACE
from support.lab.campaign import checker
from support.lab.campaign.runner import Campaign, lab_clients, log
from support.lab.campaign.schedule import (
    EARLY_ROLLBACK,
    ETCD_ONLY,
    HOSTS,
    LATE_ROLLBACK,
    UPGRADE,
    schedule,
)
from support.lab.discovery import initialized_pawl
from support.lab.fault_injection import NEW as NEW_ETCD
from support.lab.fault_injection import Cluster, eventually, upgrade_order
from support.lab.health import wait_until_healthy
from support.lab.journal_checks import may_fail
from support.lab.kubeadm import KUBECTL, images
from support.lab.machines import LabMaker
from support.lab.pawl_process import PawlRun
from support.paths import ROOT
from support.versions import PREBUILT

OLD, NEW = PREBUILT
SEEDS = [int(seed) for seed in os.environ.get("PAWL_TEST_SEEDS", "1 2 3 4 5 6 7 8").split()]
SHARE_A_LAB = {(EARLY_ROLLBACK, UPGRADE), (UPGRADE, LATE_ROLLBACK), (ETCD_ONLY, UPGRADE)}
"""The pairs of scenarios in which the second can continue with the cluster of the first."""


def seed_parameters() -> Iterator[object]:
    """Yield the seeds, marking those after which the next test needs a new lab."""
    scenarios = [schedule(seed)[0] for seed in SEEDS]
    for seed, scenario, following in zip_longest(SEEDS, scenarios, scenarios[1:]):
        is_reusable = (scenario, following) in SHARE_A_LAB
        yield pytest.param(seed, marks=() if is_reusable else pytest.mark.irreversible)


@pytest.fixture
def lab(reused_lab: LabMaker, tmp_path: Path) -> Lab:
    """Return a lab without applications, because the checker covers only the control plane."""
    created = reused_lab(
        "campaign",
        layout="kubeadm",
        kubernetes=OLD,
        etcd_to=("3.6",),
        control_planes=3,
        fixed_disks=True,
    )
    delete = ("delete", "-n", NAMESPACE, "deploy,sts,svc,pdb", "--all")
    Cluster(created, tmp_path).ssh("cp-1", *KUBECTL, *delete)
    return created


def assert_runs(cluster: Cluster, kubernetes: str, etcd: str) -> None:
    """Assert, without using pawl, that everything is in service at these versions."""
    wait_until_healthy(cluster.lab)
    components = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
    expected = {f"etcd:{etcd}-0", *(f"{name}:v{kubernetes}" for name in components)}
    # A kubelet that could not reach the API updates its mirror pods up to 90 seconds later.
    eventually(
        f"the static pods have the images {sorted(expected)}",
        lambda: images(cluster, "kube-system", "tier=control-plane") == expected,
    )
    nodes = json.loads(cluster.ssh(HOSTS[0], *KUBECTL, "get", "nodes", "-o", "json"))["items"]
    assert {n["status"]["nodeInfo"]["kubeletVersion"] for n in nodes} == {f"v{kubernetes}"}
    assert [n["metadata"]["name"] for n in nodes if n["spec"].get("unschedulable")] == []


@pytest.mark.parametrize("seed", [*seed_parameters()])
def test_random_faults_violate_no_guarantee(lab: Lab, tmp_path: Path, seed: int) -> None:
    scenario, faults = schedule(seed)
    log("\n  ".join([f"PAWL_TEST_SEEDS={seed}: {scenario}", *map(str, faults)]))
    cluster, pawl = Cluster(lab, tmp_path), initialized_pawl(lab, tmp_path)
    clients = lab_clients(lab)
    campaign = Campaign(lab, pawl, faults, clients)
    is_etcd, old_etcd = scenario == ETCD_ONLY, cluster.etcd_versions()[HOSTS[0]]
    goal = ("--only=etcd" if is_etcd else f"--to={NEW}", f"--etcd={NEW_ETCD}")
    may_fail("")
    if scenario == LATE_ROLLBACK:
        if f"kube-apiserver:v{OLD}" in images(cluster, "kube-system", "tier=control-plane"):
            pawl.plan(*goal)
            pawl.run()
        wait_until_healthy(lab)
        pawl.digest = pawl.json("rollback")["digest"]
        pawl("approve", pawl.digest)

    with clients.running():
        if scenario in (EARLY_ROLLBACK, ETCD_ONLY):
            campaign.run("run", pawl.plan(*goal, approve=["plan"]))
            wait_until_healthy(lab)
            assert NEW_ETCD in cluster.etcd_versions().values()
            campaign.run("rollback", "--yes")
            assert_runs(cluster, OLD, old_etcd)
        if scenario in (UPGRADE, ETCD_ONLY):
            campaign.run("run", pawl.plan(*goal))
            assert_runs(cluster, OLD if is_etcd else NEW, NEW_ETCD)
        if scenario == LATE_ROLLBACK:
            campaign.run("run", pawl.digest)
            assert_runs(cluster, OLD, NEW_ETCD)

    samples = clients.samples
    (tmp_path / "samples.json").write_text(json.dumps(samples))
    for fault, span in campaign.injected.items():
        outages = [f"{c} {s}" for c, s in checker.outages(samples) if s.overlaps(*span)]
        log(f"OUTCOME {fault}; commands: {campaign.commands[fault]}; outages: {outages}")
    log(f"{len(campaign.injected)} faults, {len(clients.acknowledged)} acknowledged writes")
    violations = [
        *checker.lost_writes(clients.acknowledged, clients.stored()),
        *checker.avoidable_outages(samples, campaign.events, [*campaign.injected.values()]),
    ]
    for run in {event["run"] for event in campaign.events if event["event"] == "run-started"}:
        violations += checker.unreported_outages(
            samples, pawl.json("report", run, ok=(0, 1, 2, 3, 4))
        )
    assert violations == []
    assert len(campaign.injected) >= len(faults) // 2, "the runs ended before most of the faults"


def without_quorum_check(directory: Path) -> str:
    """Copy pawl's source without its quorum check, and return a PYTHONPATH for the copy.

    The last check before a stop is removed entirely. It also covers the other API servers, which
    protects the quorum of stacked etcd.
    """
    shutil.copytree(ROOT / "src/pawl", directory / "pawl")
    for name, function, result in (
        ("etcd_health", "_quorum_blocker", None),
        ("control_plane_checks", "stop_conditions", ()),
    ):
        module = directory / f"pawl/core/steps/{name}.py"
        source = module.read_text()
        assert f"def {function}(" in source
        module.write_text(f"{source}\n{function} = lambda *_, **__: {result}\n")
    return os.pathsep.join([str(directory), os.environ["PYTHONPATH"]])


@pytest.mark.irreversible
def test_checker_detects_a_removed_quorum_check(lab: Lab, tmp_path: Path) -> None:
    cluster, pawl = Cluster(lab, tmp_path), initialized_pawl(lab, tmp_path)
    pawl.plan("--only", "etcd", "--etcd", NEW_ETCD)
    pawl.environment["PYTHONPATH"] = without_quorum_check(tmp_path / "mutant")
    host, clients = upgrade_order(pawl)[0], lab_clients(lab)
    may_fail("")

    with clients.running(), start_blocking_portal() as portal:
        run = PawlRun(pawl, hold=[f"after stop {host}/kube-apiserver", f"before switch {host}/"])
        run.until_held()
        follower, start = min(set(HOSTS) - {host, cluster.leader()}), time.time()
        with portal.wrap_async_context_manager(Chaos(lab).power_loss(follower)):
            time.sleep(2 * checker.OBSERVABLE_SECONDS)
            run.go()
            run.until_held()
            time.sleep(2 * checker.OUTAGE_SECONDS)

    found = checker.avoidable_outages(clients.samples, run.seen, [checker.Span(start, time.time())])
    assert f"pawl stopped etcd on {host} while {follower} was down" in "\n".join(found)
