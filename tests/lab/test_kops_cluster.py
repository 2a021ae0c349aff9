"""Upgrade and roll back a cluster whose groups the real `kops` command manages.

pawl, kOps, Kubernetes, etcd and the machines are real. AWS is moto, and HAProxy forwards the load
balancer's connections. The machines take only their version from kOps's boot files, so nodeup,
etcd-manager and kOps's add-ons do not run. etcd has its own machine, which pawl cannot access.

Each test continues with the cluster of the previous one.
"""

import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from lab.artifacts import LAB_ARTIFACTS
from lab.immutable.kops import CLUSTER, STATE_STORE
from support.lab import discovery
from support.lab.fault_injection import Cluster, Writer, eventually
from support.lab.health import wait_until_healthy
from support.lab.immutable import ImmutableCluster
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun
from support.lab.service_user import ServiceUser

pytestmark = pytest.mark.conda
OLD, NEW = "1.33.4", "1.34.3"
"""Without a pinned version, kOps selects etcd 3.5 for the first and 3.6 for the second."""


@pytest.fixture(scope="module")
def aws(lab_maker: LabMaker) -> Iterator[ImmutableCluster]:
    fields = {"control_planes": 3, "workers": 2, "kops": True, "api_port": 443}
    lab = lab_maker("kops", layout="immutable", kubernetes=OLD, etcd="3.5", to=(NEW,), **fields)
    aws = ImmutableCluster(lab)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in aws.account.environment.items():
            patch.setenv(name, value)
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("KOPS_STATE_STORE", STATE_STORE)
        patch.setenv("PATH", str(aws.account.kops.directory), prepend=os.pathsep)
        yield aws


@pytest.fixture(scope="module")
def pawl(aws: ImmutableCluster, tmp_path_factory: pytest.TempPathFactory) -> Pawl:
    directory = tmp_path_factory.mktemp("pawl")
    wait_until_healthy(aws.lab)
    discovery.pawl(directory, "init", "--no-ssh", f"--kubeconfig={aws.lab.dir.kubeconfig}")
    delays = {"drain_delay": 5, "drain_timeout": 10}  # The lab's load balancer needs 3 seconds.
    config = discovery.with_lab_settings(directory, LAB_ARTIFACTS, load_balancer=delays)
    pawl = Pawl(aws.lab, config)
    pawl.minors = ("1.33", "1.34")
    pawl.waive_control_plane_skew()
    return pawl


def test_plan_needs_only_init_the_pinned_etcd_version_and_the_waivers(pawl: Pawl) -> None:
    groups = yaml.safe_load(pawl.config.read_text())["groups"]
    assert [g["kops"] for g in groups] == [{"cluster": CLUSTER, "state_store": STATE_STORE}] * 4
    for group in (g["name"] for g in groups if g["role"] == "control-plane"):
        pawl("check", "waive", "PAWL-G017", f"group {group}", "--reason", "etcd-manager moves it")
    pawl("check", "waive", "PAWL-H052", "etcd", "--reason", "etcd-manager takes the backups")

    refused = pawl.when_healthy("plan", "--to", NEW)

    refusal = " ".join((refused.stdout + refused.stderr).split())
    assert refused.returncode == 2, refusal
    advice = re.search(r"Pin the current version: `([^`]+)`", refusal)
    assert advice, refusal
    subprocess.run(shlex.split(advice[1]), check=True)
    pawl.create_plan("--to", NEW)


def test_upgrade_loses_no_write(aws: ImmutableCluster, pawl: Pawl, tmp_path: Path) -> None:
    assert pawl.digest, "the previous test created no plan"
    pawl("approve", pawl.digest, "plan", *{s["approval"] for s in pawl.steps if s["approval"]})
    assert_run_replaces_every_machine(aws, pawl, tmp_path, NEW)


def test_rollback_includes_the_workers(aws: ImmutableCluster, pawl: Pawl, tmp_path: Path) -> None:
    assert kubelet_versions(aws) == {NEW}, "the previous test did not upgrade the cluster"
    pawl.digest = pawl.json("rollback", f"--to={OLD}")["digest"]
    pawl("approve", pawl.digest)
    assert_run_replaces_every_machine(aws, pawl, tmp_path, OLD)


def kubelet_versions(aws: ImmutableCluster) -> set[str]:
    return {n["status"]["nodeInfo"]["kubeletVersion"].lstrip("v") for n in aws.nodes().values()}


def assert_run_replaces_every_machine(
    aws: ImmutableCluster, pawl: Pawl, directory: Path, release: str
) -> None:
    cluster, instances, settings = (
        Cluster(aws.lab, directory),
        aws.instances(),
        aws.group_settings(),
    )
    api_user = cluster.api_user()

    with api_user, Writer(cluster) as writer, ServiceUser(aws.lab) as services:
        PawlRun(pawl).assert_completes()
        eventually("no extra instance", lambda: len(aws.instances()) == len(instances))
        wait_until_healthy(aws.lab)

    assert writer.acknowledged
    assert writer.lost() == set()
    assert services.failures["web"] == []
    print(f"etcd acknowledged {len(writer.acknowledged)} writes; API requests: {api_user.requests}")
    print(f"Service requests: {services.requests}; failures: {services.failures}")
    assert aws.nodes().keys() == aws.instances().keys() - instances.keys()
    assert kubelet_versions(aws) == {release}
    taints = {t["key"] for node in aws.nodes().values() for t in node["spec"].get("taints", ())}
    assert taints == {"node-role.kubernetes.io/master"}
    assert {server["version"] for server in pawl.complete_status()["api_servers"]} == {release}
    assert aws.group_settings() == settings
    assert f"kubernetesVersion: {release}" in aws.account.kops.run(
        "get", "cluster", "--output=yaml"
    )
    assert "No changes need to be applied" in aws.account.kops.run("update", "cluster")
