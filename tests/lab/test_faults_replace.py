"""A rolling upgrade that replaces etcd machines and keeps their disks, with missing disks."""

from pathlib import Path

from lab.groups import use_groups
from support.lab.fault_injection import NEW, OLD, Cluster, upgrade_order
from support.lab.journal_checks import may_fail
from support.lab.pawl_process import PawlRun

REMEDY = "attach the member's original data disk, then run `pawl run`."


def detach_disk(cluster: Cluster, host: str) -> Path:
    """Move the member's disk aside so that it gets an empty one, and return the saved path."""
    disk = cluster.lab.machine(host).dir.disks / "etcd"
    aside = disk.with_name("etcd-aside")
    disk.rename(aside)
    return aside


def reattach_disk(cluster: Cluster, host: str, aside: Path) -> None:
    """Power off the host, attach its original disk and power it on, as an operator would."""
    cluster.lab.power_off(host)
    disk = aside.with_name("etcd")
    disk.rename(disk.with_name("etcd-blank"))
    aside.rename(disk)
    cluster.lab.power_on(host)
    assert cluster.etcd_versions()[host] == NEW


def test_replacement_stops_on_a_missing_disk_and_resumes_after_reattaching(
    etcd_cluster: Cluster,
) -> None:
    """The first machine gets an empty disk on which the unit does not start. The second gets an
    empty disk on which it does. The same run completes after the original disks are attached.
    """
    cluster = etcd_cluster
    cluster.etcd_all(OLD)
    before = cluster.members()
    machines = {m.name: m.identity for m in cluster.lab.dir.machines()}
    cluster.etcdctl("etcd-1", "put", "kept", "on-its-disk")
    pawl = cluster.operator(policy={"timeouts": {"member_healthy": 20}})
    use_groups(cluster.lab, pawl.config, "etcd")
    pawl.plan("--only", "etcd", "--etcd", NEW)
    first, second, third = upgrade_order(pawl)
    may_fail(f"/upgrade/{first}", f"/upgrade/{second}")

    run = PawlRun(pawl, hold=[f"before retire-machine {first}"])
    run.until_held()
    aside = detach_disk(cluster, first)
    run.go()
    assert run.finish() == 4, run.diagnostics()
    assert f"etcd member {first} came back with an empty data disk" in run.why(), run.why()
    assert "The other etcd members keep serving." in run.why()
    assert REMEDY in run.why()
    cluster.members(down={first})
    assert run.done("retire-machine") == [first]
    assert cluster.etcdctl(second, "put", "quorum", "kept") == "OK"
    reattach_disk(cluster, first, aside)

    run = PawlRun(pawl, hold=[f"before retire-machine {second}"])
    run.until_held()
    aside = detach_disk(cluster, second)
    aside.with_name("etcd").mkdir(mode=0o700)
    (aside.with_name("etcd") / ".disk").touch()
    run.go()
    assert run.finish() == 4, run.diagnostics()
    assert f"etcd member {second} came back with another data disk" in run.why(), run.why()
    assert "pawl stopped it" in run.why()
    assert cluster.active(second, "etcd") in ("inactive", "failed"), "etcd may have panicked first"
    assert REMEDY in run.why()
    assert run.done("retire-machine") == [second]
    cluster.members(down={second})
    reattach_disk(cluster, second, aside)

    pawl.config.write_text(
        pawl.config.read_text().replace("member_healthy: 20", "member_healthy: 60")
    )
    run = PawlRun(pawl, "--no-probe")
    assert run.finish() == 0, run.diagnostics()
    assert run.done("retire-machine") == [third]
    after = cluster.members()
    assert {m["version"] for m in after.values()} == {NEW}
    assert {h: m["member_id"] for h, m in after.items()} == {
        h: m["member_id"] for h, m in before.items()
    }
    now = {m.name: m.identity for m in cluster.lab.dir.machines()}
    assert {n for n in now if now[n] != machines[n]} == {first, second, third}
    for host in before:
        assert cluster.etcdctl(host, "get", "kept", "--print-value-only") == "on-its-disk"
