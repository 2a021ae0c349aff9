"""Tests of etcd flags that pawl rewrites while a member is down: removed flags and the peer
list."""

from contextlib import suppress

import pytest

from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from support.sim.harness import Crash, CrashAtEachEffect, build_plan, run_plan, virtual

OLD = (
    "--experimental-initial-corrupt-check=true",
    "--experimental-watch-progress-notify-interval=5s",
)
NEW = ("--watch-progress-notify-interval=5s", "--feature-gates=InitialCorruptCheck=true")
LAST = Target(etcd="3.7.1")


def kubeadm_cluster(etcd: str = "3.6.14") -> SimCluster:
    """Return a cluster whose etcd members have flags written by an older kubeadm."""
    cluster = SimCluster(kubeadm=True, etcd_version=etcd, elections=None)
    for name, host in cluster.world.hosts.items():
        if "etcd" in host.units:
            alone = f"--initial-cluster={name}=https://{host.address}:2380"
            host.flags["etcd"] = host.units["etcd"].flags = (*OLD, alone)
    return cluster


def flags_of(cluster: SimCluster) -> dict[str, tuple[str, ...]]:
    return {n: h.units["etcd"].flags for n, h in cluster.world.hosts.items() if "etcd" in h.units}


@virtual
async def test_flags_removed_in_a_release_are_renamed_during_the_upgrade() -> None:
    cluster = kubeadm_cluster()
    result = await run_plan(cluster, build_plan(cluster, LAST))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    for flags in flags_of(cluster).values():
        assert set(NEW) <= set(flags)
        assert not set(OLD) & set(flags)


@virtual
async def test_flags_are_renamed_despite_a_crash_around_every_effect() -> None:
    cluster, hook = kubeadm_cluster(), CrashAtEachEffect()
    plan, result = build_plan(cluster, LAST), None
    while result is None:
        with suppress(Crash):
            result = await run_plan(cluster, plan, hook=hook)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert all(set(NEW) <= set(flags) for flags in flags_of(cluster).values())


@virtual
async def test_rollback_restores_the_original_flags() -> None:
    cluster = kubeadm_cluster()
    before = flags_of(cluster)
    cluster.world.crashing.add(("etcd", "3.7.1"))
    result = await run_plan(cluster, build_plan(cluster, LAST))
    assert (result.outcome, cluster.world.violations) == ("failed", [])
    assert flags_of(cluster) == before


@pytest.mark.parametrize("target", [Target(etcd="3.6.14"), Target(kubernetes="1.37.0")])
def test_initial_cluster_flag_is_extended_to_all_members(target: Target) -> None:
    """Otherwise, a member that lost its data would bootstrap an empty cluster and look healthy."""

    @virtual
    async def scenario() -> None:
        cluster = kubeadm_cluster("3.6.8")
        result = await run_plan(cluster, build_plan(cluster, target))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        for flags in flags_of(cluster).values():
            (named,) = (f for f in flags if f.startswith("--initial-cluster="))
            assert [entry.partition("=")[0] for entry in named.partition("=")[2].split(",")] == [
                "cp-1",
                "cp-2",
                "cp-3",
            ]
            assert "--initial-cluster-state=existing" in flags
            assert set(OLD) <= set(flags)

    scenario()
