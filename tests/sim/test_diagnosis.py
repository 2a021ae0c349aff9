"""The diagnosis of incidents that a simulated cluster reproduces from a real one."""

from __future__ import annotations

from pawl.core.rules.diagnosis import can_version_help, describe, diagnose
from support.sim.drill import API, CONTROL_PLANE, Drill
from support.sim.harness import virtual
from support.sim.settings import NEW, OLD

POLICY, PEER_KEY = "/etc/kubernetes/audit/policy.yaml", "/etc/kubernetes/pki/etcd/peer.key"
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
