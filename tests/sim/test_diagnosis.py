"""The diagnosis of incidents that a simulated cluster reproduces from a real one."""

import io
import re
from collections.abc import Callable

import pytest

from pawl.app.reporting.status import problems
from pawl.cli.status_tables import render
from pawl.core.rules.diagnosis import can_version_help, describe, diagnose
from pawl.output.plain_console import PlainConsole
from support.sim.drill import API, CONTROL_PLANE, Drill
from support.sim.harness import virtual
from support.sim.recovery import small_drill
from support.sim.settings import NEW, OLD

POLICY, PEER_KEY = "/etc/kubernetes/audit/policy.yaml", "/etc/kubernetes/pki/etcd/peer.key"
ETCD_CLIENT = "/etc/kubernetes/pki/apiserver-etcd-client.crt"
SCHEDULER = "kube-scheduler"


def causes(d: Drill) -> list[tuple[str, tuple[str, ...], str, str]]:
    found = diagnose(d.cluster.state())
    print(*describe(found), sep="\n")
    return [(c.component, c.hosts, c.version, c.command) for c in found]


@virtual
async def test_missing_file_is_the_only_cause_until_it_is_restored() -> None:
    d = Drill(kubernetes=NEW)
    assert causes(d) == []
    d.remove_file(POLICY, API, *CONTROL_PLANE)
    await d.wait(100)
    assert causes(d) == [(API, CONTROL_PLANE, "is-not", "sudo systemctl restart kubelet")]
    assert not can_version_help(d.cluster.state(), "cp-1", API)
    d.restore_file(POLICY, *CONTROL_PLANE)
    await d.wait(10)
    assert causes(d) == [(API, CONTROL_PLANE, "may-be", "")]
    await d.wait(300)
    assert causes(d) == []


@virtual
async def test_second_manifest_precedes_flapping_at_every_moment() -> None:
    d = Drill(kubernetes=NEW)
    d.copy_manifest(API, "cp-1", OLD)
    d.flap(API, *CONTROL_PLANE)
    await d.wait(60)
    move = "sudo mv -b /etc/kubernetes/manifests/kube-apiserver.yaml.bak /etc/kubernetes/"
    for _ in range(12):
        await d.wait(17)
        first, second = causes(d)
        assert first == (API, ("cp-1",), "is-not", move)
        assert second == (API, ("cp-2", "cp-3"), "may-be", "pawl rollback")
        assert diagnose(d.cluster.state())[0].summary.startswith(f"{API} {NEW} ")
    d.remove_manifest_copy(API, "cp-1")
    await d.wait(10)
    assert causes(d) == [(API, ("cp-2", "cp-3"), "is", "pawl rollback")]


@virtual
async def test_unrelated_faults_are_separate_causes_in_dependency_order() -> None:
    d = Drill(kubernetes=NEW)
    d.crash(SCHEDULER, *CONTROL_PLANE)
    d.crash("kubelet", "worker-1")
    d.remove_file(PEER_KEY, "etcd", "cp-3")
    await d.wait(100)
    assert [cause[:3] for cause in causes(d)] == [
        ("etcd", ("cp-3",), "is-not"),
        (SCHEDULER, ("cp-1", "cp-2"), "may-be"),
        ("kubelet", ("worker-1",), "may-be"),
    ]
    assert diagnose(d.cluster.state())[0].consequences == (f"{API} on cp-3", f"{SCHEDULER} on cp-3")


def missing_policy(d: Drill) -> str:
    d.remove_file(POLICY, API, *CONTROL_PLANE)
    return f"{API} {NEW} is in a crash loop on cp-1, cp-2, cp-3, because {POLICY} does not exist."


def second_manifest(d: Drill) -> str:
    d.copy_manifest(API, "cp-1", OLD)
    d.crash(API, "cp-1")
    return f"{API} {NEW} is in a crash loop on cp-1, because a second manifest defines it"


def missing_peer_key(d: Drill) -> str:
    d.remove_file(PEER_KEY, "etcd", "cp-3")
    return f"is in a crash loop on cp-3, because {PEER_KEY} does not exist."


def expired_certificate(d: Drill) -> str:
    for name in CONTROL_PLANE:
        d.world.hosts[name].certificates[ETCD_CLIENT] = d.world.now - 3600
    d.crash(API, *CONTROL_PLANE)
    return f"because the certificate in {ETCD_CLIENT} has expired."


@pytest.mark.parametrize(
    "fault", [missing_policy, second_manifest, missing_peer_key, expired_certificate]
)
@virtual
async def test_every_command_begins_with_the_cause_in_15_lines(
    fault: Callable[[Drill], str],
) -> None:
    d = Drill(kubernetes=NEW, workers=1)
    cause = fault(d)
    await d.wait(100)
    await d.pawl("status")
    diagnosis = d.out.partition("\nDiagnosis\n")[2].partition("\netcd\n")[0]
    outputs = [diagnosis]
    for command in ("plan --to 1.35", "upgrade --to 1.35 --yes", f"rollback --to {OLD} --yes"):
        assert await d.pawl(command) in (2, 3), d.out
        outputs.append(d.out.partition(":\n")[2])
    for output in outputs:
        assert cause in output.splitlines()[0]
        assert len(output.strip().splitlines()) <= 15
        assert "The version is not the cause" in output
        assert not any(text in output for text in ("waive", "etcd too", "--restore", "P004"))


@pytest.mark.parametrize(
    ("directory", "option"), [("/etc/kubernetes/pki", ""), ("/srv/pki", " --cert-dir=/srv/pki")]
)
@virtual
async def test_renewal_advice_finds_the_directory_without_the_api(directory, option) -> None:
    d = Drill(kubernetes=NEW, workers=1)
    for name in CONTROL_PLANE:
        d.world.hosts[name].certificates = {
            f"{directory}/apiserver-{peer}-client.crt": d.world.now - 3600
            for peer in ("etcd", "kubelet")
        }
    d.crash(API, *CONTROL_PLANE)
    await d.wait(100)
    await d.pawl("status")
    assert f"sudo kubeadm certs renew all{option} && " in d.out


@virtual
async def test_status_shows_the_restarts_of_flapping_servers_that_are_ready() -> None:
    d = Drill(kubernetes=NEW, workers=1)
    d.flap(API, *CONTROL_PLANE)
    await d.wait(70)
    await d.pawl("status")
    assert d.serves() == ["1.34"] * 3
    assert f"Diagnosis\n{API} {NEW} has crashed recently on cp-1, cp-2, cp-3." in d.out
    assert "after 2 restarts" in d.out
    assert "\n    pawl rollback\n" in d.out


@virtual
async def test_status_of_three_unrelated_faults_has_at_most_15_lines() -> None:
    d = Drill(kubernetes=NEW)
    d.crash(SCHEDULER, *CONTROL_PLANE)
    d.crash("kubelet", "worker-1")
    missing_peer_key(d)
    await d.wait(100)
    await d.pawl("status")
    assert 0 < len(d.out.partition("\nDiagnosis\n")[2].partition("\n\n")[0].splitlines()) <= 15


@virtual
async def test_pause_about_a_terminating_pod_has_its_warning_event() -> None:
    d = Drill(workers=2, kubernetes="1.34.1")
    d.world.pods.frozen |= {pod.name for pod in d.world.pods.pods.values()}
    await d.pawl(f"plan --to {NEW} --etcd keep")
    digest = re.findall(r"Plan (\w+) for", d.out)[0]
    await d.pawl(f"approve {digest}")
    assert await d.pawl(f"run {digest} --no-wait") != 0
    assert "is terminating" in d.out
    assert re.search(r"Latest Warning event of pod \S+: FailedKillPod: the runtime", d.out)


@virtual
async def test_etcd_release_that_a_finding_recommends_gives_a_plan() -> None:
    d = Drill(workers=1)
    host = d.world.hosts["cp-2"]
    host.install("etcd", "3.6.5", host.flags["etcd"])
    host.units["etcd"].version = "3.6.5"
    host.units["etcd"].checksum = host.staged_checksum("etcd", "3.6.5")
    await d.pawl(f"plan --to {NEW} --etcd keep")
    (release,) = re.findall(r"same release, pass `--etcd (\S+)`", d.out)
    assert await d.pawl(f"plan --to {NEW} --etcd {release}") == 0, d.out


@virtual
async def test_refusal_after_a_repair_begins_with_the_unrelated_fault() -> None:
    d = Drill(workers=1)
    await d.upgrade()
    d.crash(SCHEDULER, *CONTROL_PLANE)
    cause = missing_peer_key(d)
    await d.wait(100)
    assert await d.pawl(f"rollback --to {OLD} --yes") != 0
    assert d.versions(SCHEDULER)[:2] == [OLD, OLD]
    refusal = d.out.rpartition("pawl: ")[2].strip().splitlines()
    assert cause in refusal[1]
    assert len(refusal) <= 15


@pytest.mark.parametrize("earlier", ["", "3.5.33", "3.6.13"])
@virtual
async def test_rollback_is_advised_only_if_an_earlier_etcd_can_start(earlier: str) -> None:
    d = Drill(kubernetes=NEW, etcd_version=earlier or "3.6.14", workers=1)
    await d.upgrade("1.34.3", "--etcd 3.6.14")
    d.crash("etcd", "cp-2")
    await d.wait(100)
    (cause,) = diagnose(d.cluster.state())
    assert bool(cause.command) == (earlier == "3.6.13")
    if cause.command:
        assert await d.pawl(cause.command.removeprefix("pawl ")) == 0
        assert "repair of etcd 3.6.14 -> 3.6.13 on cp-2" in d.out


@pytest.mark.parametrize("lost", [1, 2, 3])
@virtual
async def test_lost_hosts_get_one_procedure_with_a_restore_if_quorum_is_gone(lost: int) -> None:
    d = Drill(kubernetes=NEW, workers=1)
    for name in CONTROL_PLANE[:lost]:
        d.world.power_off(name)
    await d.wait(100)
    assert await d.pawl(f"rollback --to {OLD}") != 0
    assert ("pawl etcd restore" in d.out) == (lost > 1)
    assert ("etcdctl member remove" in d.out) == (lost == 1)
    assert len(d.out.splitlines()) <= 15


@virtual
async def test_rollback_does_not_warn_about_the_release_that_it_leaves() -> None:
    d = Drill(kubernetes=NEW, workers=1)
    assert await d.pawl(f"rollback --to {OLD}") == 0
    assert re.findall(r"PAWL-K011 +Kubernetes (\S+):", d.out) == [OLD]


@pytest.mark.parametrize("direction", ["rollback", "upgrade"])
@virtual
async def test_status_leads_out_of_a_rollback_that_was_begun_by_hand(direction: str) -> None:
    drill = await small_drill(workers=1)
    drill.cluster.run_component(drill.world.hosts["cp-1"], API, OLD)
    await drill.wait(600)
    drill.world.violations.clear()
    await drill.pawl("status")
    (line,) = re.findall(rf"`pawl ({direction} [^`]+)`", " ".join(drill.out.split()))
    assert await drill.pawl(f"{line} --yes") == 0
    assert len({*drill.versions(API), *drill.versions("kubelet")}) == 1


@virtual
async def test_restored_etcd_manifest_is_repaired_with_the_release_of_the_cluster() -> None:
    d = Drill(kubernetes=NEW, etcd_version="3.6.14", workers=1)
    host = d.world.hosts["cp-3"]
    d.world.excused.add("cp-3")

    def select(version: str) -> None:
        host.current["etcd"], host.units["etcd"].state = version, "down"
        d.world.start(host, "etcd")

    select("3.5.21")
    d.crash(API, "cp-3")
    await d.wait(200)
    for command in ("status", "upgrade --etcd 3.6.14 --yes"):
        await d.pawl(command)
        assert "etcd.yaml, and set it to etcd 3.6.14." in " ".join(d.out.split())
    select("3.6.14")
    await d.wait(10)
    # The API server's last error is older than the repair.
    assert causes(d) == [(API, ("cp-3",), "may-be", "sudo systemctl restart kubelet")]


@pytest.mark.parametrize("component", [API, SCHEDULER])
@virtual
async def test_manifest_that_is_copied_during_a_run_prevents_the_next_stop(component: str) -> None:
    d = Drill(workers=1)
    copies = d.world.hosts["cp-1"].manifest_copies
    d.once(lambda: NEW in d.versions(API), lambda: copies.update({component: OLD}))
    assert await d.pawl(f"upgrade --to {NEW} --yes") == 4
    assert f"PAWL-C020 {component} on cp-1" in " ".join(d.out.split())
    assert not [c for c in d.world.changes if c.verb == "stop" and c.target.startswith("cp-1/")]
    copies.clear()
    assert await d.pawl("run") == 0, d.out


@virtual
async def test_status_during_the_finalization_advises_no_rollback() -> None:
    d = Drill(workers=1)
    console = PlainConsole(file=(out := io.StringIO()), width=200)

    def look(_: object) -> None:
        state, config = d.cluster.state(), d.cluster.config
        console.print(*render(state, config, problems(state, config), 0.0, ["A run is active."]))

    for name in CONTROL_PLANE:
        d.world.on("before", "stop", f"{name}/kubelet", look)
    await d.upgrade()
    assert "Problems" in out.getvalue()
    assert "rollback" not in out.getvalue()


@virtual
async def test_step_that_waits_in_vain_for_another_host_ends_with_the_cause() -> None:
    d = Drill(workers=1)
    is_lost = []

    def lose_key(_: object) -> None:
        if not is_lost:
            is_lost.append(True)
            d.remove_file(PEER_KEY, "etcd", "cp-3")

    d.world.on("after", "cordon", "cp-1", lose_key)
    assert await d.pawl(f"upgrade --to {NEW} --yes") == 4
    ending = " ".join(d.out.rpartition("failed: ")[2].split())
    assert f"on cp-3, because {PEER_KEY} does not exist." in ending
