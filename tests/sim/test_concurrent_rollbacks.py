"""A rollback changes several workers at once, within `max_unavailable`."""

import re

import pytest

from support.sim.drill import OLD, Drill
from support.sim.harness import virtual

LIMIT = 2


def drill_with_limit(**shape: object) -> Drill:
    drill = Drill((), cluster=None, workers=5, workloads=False, etcd_version="3.6.14", **shape)
    drill.settings["policy"]["limits"] = {"max_unavailable": LIMIT}
    return drill


def most_at_once(drill: Drill, since: int, begin: str, end: str, pattern: str) -> int:
    """Return the highest number of matching targets between their `begin` and `end` changes."""
    active, most = set(), 0
    for change in drill.world.changes[since:]:
        if change.verb == begin and re.fullmatch(pattern, change.target):
            active.add(change.target)
        elif change.verb == end:
            active.discard(change.target)
        most = max(most, len(active))
    return most


@virtual
async def test_containerd_returns_on_several_workers_but_one_control_plane_node() -> None:
    drill = drill_with_limit(containerd="1.7.28")
    assert await drill.pawl("maintain --containerd 2.2.0 --yes") == 0, drill.out
    run, since = re.findall(r"run (\S+) started", drill.out)[0], len(drill.world.changes)
    assert await drill.pawl(f"rollback {run} --yes") == 0, drill.out
    assert most_at_once(drill, since, "cordon", "uncordon", r"worker-\d") == LIMIT
    assert most_at_once(drill, since, "cordon", "uncordon", r"cp-\d") == 1
    assert drill.world.violations == []


@pytest.mark.full
@virtual
async def test_kube_proxy_units_return_on_several_workers() -> None:
    drill = drill_with_limit(kubeadm=False)
    await drill.upgrade()
    since = len(drill.world.changes)
    assert await drill.pawl(f"rollback --to {OLD} --yes") == 0, drill.out
    assert most_at_once(drill, since, "stop", "start", r"worker-\d/kube-proxy") == LIMIT
    assert drill.world.violations == []
