"""From a merge to machines: members that Terraform declares, made anew by `pawl gitops apply`."""

from __future__ import annotations

from pathlib import Path

from _forge import Forge

from support.lab.fault_injection import OLD, Cluster
from support.lab.gitops import assert_merge_replaces_each_member, back_to_old


def test_a_merge_makes_each_member_anew_and_a_killed_runner_costs_nothing(
    etcd_cluster: Cluster, tmp_path: Path
) -> None:
    back_to_old(etcd_cluster)
    forge = Forge(tmp_path)
    pawl = etcd_cluster.operator(state=tmp_path / "state" / "dev")
    forge.declare("dev", pawl.config, OLD)
    assert_merge_replaces_each_member(etcd_cluster, forge)
