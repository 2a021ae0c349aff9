"""Upgrade an external etcd 3.4 cluster under the prober's load. Only `make test-full` runs this."""

from __future__ import annotations

import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from lab.cluster import Lab
from lab.versions import ETCD
from support import versions
from support.lab.fault_injection import Cluster, upgrade_order
from support.lab.kubeadm import PROBES
from support.lab.pawl_process import PawlRun
from support.lab.version_results import assert_no_user_impact, record

OLD, NEW = ETCD["3.4"], ETCD["3.5"]

pytestmark = [pytest.mark.alone, pytest.mark.conda]


def test_etcd_3_4_rolls_back_one_member_and_upgrades_without_user_impact(
    lab_maker: Callable[..., Lab], tmp_path: Path
) -> None:
    cluster = Cluster(
        lab_maker("etcd34", kubernetes=versions.OLD, etcd=OLD, etcd_members=3), tmp_path
    )
    pawl = cluster.operator(probes=PROBES)
    before, member_ids = pawl.complete_status(), cluster.member_ids()
    all_old = dict.fromkeys(cluster.hosts(), OLD)
    assert cluster.etcd_versions() == all_old

    pawl.plan("--etcd", NEW)
    first = upgrade_order(pawl)[0]
    run = PawlRun(pawl)
    stop = run.until(lambda e: e["event"] == "effect-done" and e["effect"] == "stop")
    run.process.send_signal(signal.SIGINT)  # the run stops after this member
    assert run.finish() == 130, run.diagnostics()
    assert cluster.etcd_versions() == all_old | {first: NEW}
    cluster.etcdctl(first, "put", "written-through-3.5", "yes")

    pawl("rollback", "--yes")
    assert cluster.etcd_versions() == all_old
    assert cluster.etcdctl(first, "get", "written-through-3.5", "--print-value-only") == "yes"
    assert_no_user_impact(pawl.measured(str(stop["run"])))
    assert_no_user_impact(pawl.measured())

    pawl.plan("--etcd", NEW)
    run = PawlRun(pawl)
    assert run.finish() == 0, run.diagnostics()
    after = pawl.complete_status()
    assert {(m["version"], m["cluster_version"]) for m in after["members"]} == {(NEW, "3.5.0")}
    assert cluster.member_ids() == member_ids
    measured = pawl.measured()
    assert_no_user_impact(measured)
    record("etcd-3.4-3.5", "systemd", before, after, measured, "with a rollback of one member")
