"""Rehearse the replacement of a cluster's machines, with only API and etcd access."""

from pathlib import Path

import pytest

from support.lab.immutable import NEW, NEW_ETCD, OLD, OLD_ETCD, ImmutableCluster
from support.lab.machines import LabMaker

pytestmark = pytest.mark.conda


def test_rehearsal_passes_and_replaces_no_machine(
    lab_maker: LabMaker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab = lab_maker("aws", layout="immutable", kubernetes=OLD, etcd=OLD_ETCD, etcd_members=3)
    aws = ImmutableCluster(lab)
    for name, value in aws.account.environment.items():
        monkeypatch.setenv(name, value)
    pawl, instances = aws.initialized_pawl(tmp_path), aws.instances().keys()
    aws.account.set_versions(NEW, NEW_ETCD)
    digest = pawl.create_plan("--to", NEW, "--etcd", NEW_ETCD)

    rehearsal = pawl.json("check", "rehearse", ok=(0, 1))

    assert (rehearsal["verdict"], rehearsal["plan"]) == ("passed", digest)
    assert {stage["status"] for stage in rehearsal["stages"]} == {"completed"}
    assert aws.instances().keys() == instances
