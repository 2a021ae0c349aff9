"""Upgrades and rolls back a lab that a public Terraform module creates.

OpenTofu, the AWS provider, etcd and Kubernetes are real. AWS is emulated, and the instances run the
lab's own machines with the versions from their Ignition files (lab/immutable/boot_files.py).
"""

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.lab.fault_injection import Cluster, Writer
from support.lab.immutable import NEW, NEW_ETCD, OLD, OLD_ETCD, ImmutableCluster
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun
from support.lab.service_user import ServiceUser
from support.lab.version_results import record


def provided_checkouts() -> Path:
    """Return the directory with the modules and providers that docs/project/lab.md describes."""
    checkouts = Path(os.environ.get("PAWL_TEST_TERRAFORM", "")).resolve()
    assert (checkouts / "plugins").is_dir(), "Set PAWL_TEST_TERRAFORM (see docs/project/lab.md)."
    return checkouts


@contextmanager
def applied(lab_maker: LabMaker, root: Path, api_port: int = 6443) -> Iterator[ImmutableCluster]:
    """Apply a root module with three etcd members, one control plane node and two workers."""
    sizes = {"etcd_members": 3, "control_planes": 1, "workers": 2}
    module = {"real_provider": True, "root_module": str(root), "api_port": api_port}
    lab = lab_maker("public", layout="immutable", kubernetes=OLD, etcd=OLD_ETCD, **sizes, **module)
    aws = ImmutableCluster(lab)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in aws.account.environment.items():
            patch.setenv(name, value)
        yield aws


def protect_members(file: Path, refusal: str) -> None:
    """Make the etcd instances in a module's file ignore the arguments that PAWL-G035 names."""
    pattern = r"Add `(lifecycle { ignore_changes = \[([^]]+)] })` to \S+aws_instance\.etcd,"
    advice = re.search(pattern, " ".join(refusal.split()))
    assert advice, refusal
    before, header, rest = file.read_text().partition('resource "aws_instance" "etcd" {')
    if "ignore_changes = [" in rest.partition("\n}")[0]:
        rest = rest.replace("ignore_changes = [", f"ignore_changes = [{advice[2]},", 1)
    else:
        rest = f"\n  {advice[1]}{rest}"
    file.write_text(before + header + rest)


def assert_upgrades(aws: ImmutableCluster, pawl: Pawl, directory: Path, name: str) -> None:
    """Approve and run pawl's last plan, check that it replaces each machine, and record it."""
    cluster = Cluster(aws.lab, directory)
    before, member_ids, instances = pawl.complete_status(), cluster.member_ids(), aws.instances()
    pawl("approve", pawl.digest, "plan", *{s["approval"] for s in pawl.steps if s["approval"]})
    _assert_run_settles(aws, pawl, cluster, NEW)

    assert not instances.keys() & aws.instances().keys()
    assert cluster.member_ids() == member_ids
    after = pawl.complete_status()
    assert {member["version"] for member in after["members"]} == {NEW_ETCD}
    note = f"{name} with the real AWS provider, emulated AWS, no SSH"
    record("upgrade", "immutable", before, after, pawl.measured(), note)


def assert_rolls_back(aws: ImmutableCluster, pawl: Pawl, directory: Path) -> None:
    """Roll Kubernetes back after the completed upgrade."""
    aws.assert_settled(NEW)
    pawl.digest = pawl.json("rollback", f"--to={OLD}")["digest"]
    pawl("approve", pawl.digest)
    _assert_run_settles(aws, pawl, Cluster(aws.lab, directory), OLD)


def _assert_run_settles(aws: ImmutableCluster, pawl: Pawl, cluster: Cluster, release: str) -> None:
    with cluster.api_user(), Writer(cluster) as writer, ServiceUser(aws.lab) as services:
        PawlRun(pawl).assert_completes()
        aws.assert_settled(release)

    assert writer.acknowledged
    assert writer.lost() == set()
    assert services.failures["web"] == []
    state = pawl.complete_status()
    assert {each["version"] for each in state["api_servers"] + state["controllers"]} == {release}
    aws.account.tofu("plan", "-detailed-exitcode")  # fails unless the plan is empty
