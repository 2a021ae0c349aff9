"""Upgrade an external etcd 3.4 cluster under load, and roll it back."""

import os
import signal
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from lab.cluster import Lab
from lab.versions import ETCD
from pawl.core.report.measured import ProbeResults
from support import versions
from support.lab.census import lost_objects, take_census
from support.lab.discovery import initialized_pawl
from support.lab.fault_injection import Cluster, Writer, upgrade_order
from support.lab.kubeadm import PROBES
from support.lab.pawl_process import PawlRun
from support.lab.version_results import assert_no_user_impact, record

OLD, NEW = ETCD["3.4"], ETCD["3.5"]
DOWNGRADABLE = "3.4.37"
WRITES = ("create", "patch", "delete")


def assert_only_announced_impact(measured: ProbeResults, run: PawlRun) -> None:
    """Compare a run that stopped only 3.4 members with the user impact that its plan announces.

    On SIGTERM, etcd 3.4.16 closes its client connections at once, and the API server does not
    repeat a write. Each stop can therefore fail the one write that a probe has in flight.
    """
    stops = [e for e in run.seen if e.get("effect") == "stop"]
    started = {e["target"]: e["at"] for e in stops if e["event"] == "effect-intended"}
    spans = [(started[e["target"]], e["at"]) for e in stops if e["event"] == "effect-done"]
    probes = []
    for probe in measured.probes:
        writes = [r for r in probe.slowest if r.op in WRITES and r.error == "status 500"]
        aborted = sum(any(a <= r.at + r.ms / 1000 <= b for r in writes) for a, b in spans)
        probes.append(replace(probe, failed=probe.failed - aborted))
    assert_no_user_impact(replace(measured, probes=tuple(probes)))


@pytest.mark.conda
def test_etcd_3_4_rolls_back_one_member_and_upgrades_with_the_announced_impact(
    lab_maker: Callable[..., Lab], tmp_path: Path
) -> None:
    cluster = Cluster(
        lab_maker("etcd34", kubernetes=versions.OLD, etcd=OLD, etcd_members=3, workers=0), tmp_path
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

    pawl("rollback", "--yes", ok=(0, 1))  # A busy host can miss a latency target.
    assert pawl.json("runs")[0]["outcome"] == "done"
    assert cluster.etcd_versions() == all_old
    assert cluster.etcdctl(first, "get", "written-through-3.5", "--print-value-only") == "yes"
    assert_only_announced_impact(pawl.measured(str(stop["run"])), run)
    assert_no_user_impact(pawl.measured())

    pawl.plan("--etcd", NEW)
    run = PawlRun(pawl)
    run.assert_completes()
    after = pawl.complete_status()
    assert {(m["version"], m["cluster_version"]) for m in after["members"]} == {(NEW, "3.5.0")}
    assert cluster.member_ids() == member_ids
    measured = pawl.measured()
    assert_only_announced_impact(measured, run)
    record("etcd-3.4-3.5", "systemd", before, after, measured, "with a rollback of one member")


@pytest.mark.provided
def test_completed_upgrade_returns_to_3_4_with_every_write(
    lab_maker: Callable[..., Lab], tmp_path: Path
) -> None:
    sizes = {"control_planes": 1, "etcd_members": 3, "workers": 0}
    lab = lab_maker("etcd35", kubernetes=versions.OLD, etcd=DOWNGRADABLE, **sizes)
    pawl = initialized_pawl(lab, tmp_path, artifacts={"local": os.environ["PAWL_LAB_ARTIFACTS"]})
    cluster = Cluster(lab, tmp_path)
    member_ids = cluster.member_ids()

    def running() -> set[tuple[str, str]]:
        return {(m["version"], m["cluster_version"]) for m in cluster.members().values()}

    def upgrade() -> None:
        pawl.plan("--only", "etcd", "--etcd", NEW)
        pawl.run()
        assert running() == {(NEW, "3.5.0")}

    with Writer(cluster) as writer:
        upgrade()
        writer.has_written(100)
        user = cluster.api_user()
        before = take_census(user)
        with user:
            print(pawl("rollback", "--etcd", DOWNGRADABLE, "--yes", "--no-probe"))
        assert running() == {(DOWNGRADABLE, "3.4.0")}
        assert not writer.lost()
        assert not lost_objects(before, take_census(user))
        cluster.ssh("etcd-1", "systemctl restart etcd")  # It replays the log that 3.5 wrote.
        upgrade()
    assert not writer.lost()
    assert cluster.member_ids() == member_ids
    print(f"{len(writer.acknowledged)} writes, {user.requests} API requests, {len(before)} objects")
