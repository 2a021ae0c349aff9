"""After a merge, `pawl gitops apply` replaces the etcd members that Terraform declares."""

from __future__ import annotations

from pathlib import Path

from _forge import Forge

from support.lab.fault_injection import OLD, Cluster
from support.lab.gitops import assert_merge_replaces_each_member, reset_to_old_version


def test_merge_replaces_each_member_and_survives_a_killed_runner(
    etcd_cluster: Cluster, tmp_path: Path
) -> None:
    reset_to_old_version(etcd_cluster)
    forge = Forge(tmp_path)
    pawl = etcd_cluster.operator(state=tmp_path / "state" / "dev")
    forge.declare("dev", pawl.config, OLD)
    assert_merge_replaces_each_member(etcd_cluster, forge)
