"""Flags of etcd that change while a member is down: names that a release has dropped, and the list
of members."""

from __future__ import annotations

from contextlib import suppress

import pytest

from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from support.sim.harness import Crash, CrashAtEachEffect, drive, planned, virtual

OLD = (
    "--experimental-initial-corrupt-check=true",
    "--experimental-watch-progress-notify-interval=5s",
)
NEW = ("--watch-progress-notify-interval=5s", "--feature-gates=InitialCorruptCheck=true")
LAST = Target(etcd="3.7.1")


def by_kubeadm(etcd: str = "3.6.14") -> SimCluster:
    """Return a cluster whose members have the flags that an older kubeadm has left."""
    cluster = SimCluster(kubeadm=True, etcd_version=etcd, elections=None)
    for name, host in cluster.world.hosts.items():
        if "etcd" in host.units:
            alone = f"--initial-cluster={name}=https://{host.address}:2380"
            host.flags["etcd"] = host.units["etcd"].flags = (*OLD, alone)
    return cluster


def flags_of(cluster: SimCluster) -> dict[str, tuple[str, ...]]:
    return {n: h.units["etcd"].flags for n, h in cluster.world.hosts.items() if "etcd" in h.units}


@virtual
async def test_flags_that_a_release_has_dropped_get_their_new_names_as_it_comes() -> None:
    cluster = by_kubeadm()
    ended = await drive(cluster, planned(cluster, LAST))
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    for flags in flags_of(cluster).values():
        assert set(NEW) <= set(flags)
        assert not set(OLD) & set(flags)


@virtual
async def test_so_they_do_when_pawl_is_killed_before_and_after_each_effect() -> None:
    cluster, hook = by_kubeadm(), CrashAtEachEffect()
    plan, ended = planned(cluster, LAST), None
    while ended is None:
        with suppress(Crash):
            ended = await drive(cluster, plan, hook=hook)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    assert all(set(NEW) <= set(flags) for flags in flags_of(cluster).values())


@virtual
async def test_the_old_release_gets_its_own_flags_again() -> None:
    cluster = by_kubeadm()
    before = flags_of(cluster)
    cluster.world.crashing.add(("etcd", "3.7.1"))
    ended = await drive(cluster, planned(cluster, LAST))
    assert (ended.outcome, cluster.world.violations) == ("failed", [])
    assert flags_of(cluster) == before


@pytest.mark.parametrize("target", [Target(etcd="3.6.14"), Target(kubernetes="1.37.0")])
def test_a_member_that_was_named_alone_is_named_with_all_others(target: Target) -> None:
    """Without its data it had founded an empty cluster, and was healthy."""

    @virtual
    async def go() -> None:
        cluster = by_kubeadm("3.6.8")
        ended = await drive(cluster, planned(cluster, target))
        assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
        for flags in flags_of(cluster).values():
            (named,) = (f for f in flags if f.startswith("--initial-cluster="))
            assert [entry.partition("=")[0] for entry in named.partition("=")[2].split(",")] == [
                "cp-1",
                "cp-2",
                "cp-3",
            ]
            assert "--initial-cluster-state=existing" in flags
            assert set(OLD) <= set(flags)

    go()
