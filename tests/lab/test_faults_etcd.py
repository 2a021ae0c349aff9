"""Faults of etcd members and their hosts during a rolling upgrade on real machines.

Each test upgrades the next member that runs the old release and leaves all members healthy. A test
that needs more old members resets the cluster.
"""

import re

import pytest

from support.lab.fault_injection import (
    NEW,
    OLD,
    SHORT_RECOVERY_POLICY,
    Cluster,
    Writer,
    eventually,
    stop_after_upgrade_of,
    stopped,
    upgrade_order,
)
from support.lab.journal_checks import may_fail
from support.lab.pawl_process import PawlRun

ETCD_UPGRADE = ("--only", "etcd", "--etcd", NEW)


def test_leader_changes_between_the_check_and_the_stop(etcd_cluster: Cluster) -> None:
    """The first change is early enough for pawl to transfer leadership. The second comes after its
    last check, so etcd transfers leadership on SIGTERM. No acknowledged write is lost."""
    cluster = etcd_cluster
    pawl = cluster.operator_with_plan(2)
    host = upgrade_order(pawl)[0]
    with Writer(cluster) as writer:
        run = PawlRun(
            pawl, hold=["after test-restore", f"before stop {host}/", f"before start {host}/"]
        )
        run.until_held()
        cluster.lead(host)
        run.go()
        run.until_held()
        moved = run.done("move-leader")
        assert moved, "leadership must move before the stop"
        assert all(m.startswith(f"{host} to ") for m in moved), moved
        assert cluster.leader() != host
        cluster.lead(host)
        writer.has_written(10)
        run.go()
        run.until_held()
        down = [h for h in cluster.hosts() if cluster.active(h, "etcd") != "active"]
        assert down == [host], "only one member may be stopped"
        writer.has_written(10)
        run.go()
        stop_after_upgrade_of(run, host)
        assert cluster.leader() != host
        writer.has_written(10)
    assert writer.lost() == set()
    assert cluster.etcd_versions()[host] == NEW


def test_second_member_fails_while_one_is_stopped(etcd_cluster: Cluster) -> None:
    cluster = etcd_cluster
    pawl = cluster.operator_with_plan(2, policy=SHORT_RECOVERY_POLICY)
    host, dead, *_ = upgrade_order(pawl)
    may_fail(f"/upgrade/{dead}")
    run = PawlRun(pawl, hold=[f"after stop {host}/"])
    run.until_held()
    cluster.lab.power_off(dead)
    run.go()
    try:
        assert run.finish() == 4, run.diagnostics()
        assert dead in run.why(), run.why()
        assert "then run `pawl run`." in run.why()
        versions = cluster.etcd_versions(down={dead})
        assert versions[host] == NEW, "finishing the stopped member restores quorum"
        assert cluster.etcdctl(host, "put", "quorum", "kept") == "OK"
        assert run.done("stop") == stopped(run, host), "no other member was stopped"
    finally:
        cluster.lab.power_on(dead)
    cluster.members()


def hold_before_leader_transfer(cluster: Cluster) -> tuple[PawlRun, str, str]:
    """Hold a run just before it transfers leadership away from its last member.

    Return the run, the member and the transferee.
    """
    last = cluster.old_members(1)[-1]
    cluster.lead(last)
    run = PawlRun(cluster.operator_with_plan(1), hold=[f"before move-leader {last} to "])
    return run, last, str(run.until_held()["target"]).rpartition(" ")[2]


def test_transferee_fails_during_the_leader_transfer(etcd_cluster: Cluster) -> None:
    cluster = etcd_cluster
    run, leader, dead = hold_before_leader_transfer(cluster)
    cluster.lab.power_off(dead)
    run.go()
    try:
        waits = f"/soak is waiting: host {dead} could not be read"
        run.until(lambda e: e["event"] == "waiting" and waits in e["why"])
        first, *others = run.done("move-leader")
        assert first == f"{leader} to {dead}"
        assert dead not in [m.rpartition(" ")[2] for m in others]
        versions = cluster.etcd_versions(down={dead})
        assert versions[leader] == OLD, "the last member waits, so rollback is still possible"
        assert cluster.leader() != leader
    finally:
        cluster.lab.power_on(dead)
    assert run.finish() == 0, run.diagnostics()
    assert set(cluster.etcd_versions().values()) == {NEW}


def test_ssh_connection_drops_after_the_command_ran(etcd_cluster: Cluster) -> None:
    """sshd is killed on the host right after it runs the stop command."""
    cluster = etcd_cluster
    pawl = cluster.operator_with_plan(1)
    host = upgrade_order(pawl)[0]
    wrapper = "/usr/local/bin/systemctl"
    script = (
        '#!/bin/sh\n/usr/bin/systemctl "$@"\ncode=$?\n[ "$1" = stop ] || exit $code\n'
        f"rm -f {wrapper}\n"
        "touch /run/dropped\npkill -KILL -f '^sshd: (root|ops)'\n"
    )
    cluster.write(host, wrapper, script, "755")
    run = PawlRun(pawl, "--no-probe")
    stop_after_upgrade_of(run, host)
    assert cluster.ssh(host, "ls /run/dropped"), "the connection was dropped"
    lost = [e["why"] for e in run.seen if e["event"] == "waiting" and "Retrying" in e["why"]]
    assert any(f"the SSH connection to {host} was lost" in why for why in lost), lost
    intended = [e for e in run.seen if e["event"] == "effect-intended" and e["effect"] == "stop"]
    on_host = [e for e in intended if e["target"].startswith(f"{host}/")]
    assert len(on_host) == 1, "pawl detected that the stop had succeeded"
    assert cluster.etcd_versions()[host] == NEW


def test_host_reboots_during_the_upgrade(etcd_cluster: Cluster) -> None:
    """The reboot happens after the new binary is installed and before it is started."""
    cluster = etcd_cluster
    pawl = cluster.operator_with_plan(1)
    host = upgrade_order(pawl)[0]
    run = PawlRun(pawl, hold=[f"after switch {host}/"])
    run.until_held()
    booted = cluster.ssh(host, "cat /proc/1/stat | cut -d' ' -f22")
    cluster.ran(host, "systemctl reboot")
    run.go()
    stop_after_upgrade_of(run, host)
    assert cluster.ssh(host, "cat /proc/1/stat | cut -d' ' -f22") != booted
    assert cluster.etcd_versions()[host] == NEW


@pytest.mark.parametrize(
    ("release", "when_run", "seconds", "sentence"),
    [
        (
            "3.6.15",
            "echo panic >&2; exit 2",
            180,
            r"etcd on {host} crashed ([2-9]|\d\d+) times after its start\.",
        ),
        (
            "3.6.16",
            "exec sleep infinity",
            25,
            r"etcd member {host} does not respond \(.*\).*\. This did not change for 25 s\.",
        ),
    ],
    ids=["crash-loops", "never-healthy"],
)
def test_unhealthy_new_binary_is_rolled_back(
    etcd_cluster: Cluster, release: str, when_run: str, seconds: int, sentence: str
) -> None:
    """The artifact is a fake binary that reports the right version and accepts all flags."""
    cluster = etcd_cluster
    deadline = {"timeouts": {"member_healthy": seconds}}
    pawl = cluster.operator_with_fake_artifact(release, "etcd", when_run=when_run, policy=deadline)
    pawl.plan("--only", "etcd", "--etcd", release)
    host = upgrade_order(pawl)[0]
    may_fail(f"/upgrade/{host}")
    others = [h for h in cluster.hosts() if h != host]
    before = {h: cluster.since(h, "etcd") for h in others}
    versions = cluster.etcd_versions()
    why = pawl.run(ok=(4,))
    assert f"etcd {release} on {host} did not become healthy: " in why
    assert re.search(sentence.format(host=host), why), why
    assert f"etcd {versions[host]} is running again with the same data and is healthy" in why
    assert f"`journalctl -u etcd.service` on {host}" in why
    assert ("  | panic" in why) == ("panic" in when_run), why
    assert cluster.etcd_versions() == versions
    assert {h: cluster.since(h, "etcd") for h in others} == before
    assert cluster.ssh(host, "readlink /opt/pawl/etcd/current") == versions[host]


def test_nospace_alarm_fails_the_run_before_any_member_is_stopped(etcd_cluster: Cluster) -> None:
    cluster = etcd_cluster
    pawl = cluster.operator_with_plan(1, policy=SHORT_RECOVERY_POLICY)
    before = {h: cluster.since(h, "etcd") for h in cluster.hosts()}
    run = PawlRun(pawl, hold=["after test-restore"])
    run.until_held()
    cluster.raise_alarm("etcd-2", "NOSPACE")
    try:
        run.go()
        assert run.finish() == 4, run.diagnostics()
        message = "etcd alarm NOSPACE is active: fix its cause and disarm it first"
        assert message in run.all_reasons(), run.diagnostics()
        assert run.done("stop") == []
        refused = cluster.operator().ended("plan", *ETCD_UPGRADE)
        assert refused.returncode == 2, refused.stderr
        assert "PAWL-E003" in refused.stderr
        assert refused.stdout == ""
    finally:
        cluster.etcdctl("etcd-2", "alarm", "disarm")
    assert {h: cluster.since(h, "etcd") for h in cluster.hosts()} == before
    eventually("the API writes again", lambda: not cluster.status()["unread"])
