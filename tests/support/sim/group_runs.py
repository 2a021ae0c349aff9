"""Helpers for simulated runs that replace machines."""

from collections.abc import Callable

from msgspec.structs import replace

from pawl.core.engine.effects import Effect
from pawl.core.model.events import Aborted
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.plan import Plan, Target
from pawl.simulator.cluster import SimCluster
from support.sim.harness import (
    RUN,
    Crash,
    run_plan,
)

PATCH = Target(kubernetes="1.36.1")


def target_for(role: GroupRole) -> Target:
    """Return the smallest upgrade that replaces the machines of a role."""
    if role == "etcd":
        return Target(etcd="3.6.14", only=("etcd",))
    return replace(PATCH, only=("nodes" if role == "worker" else role,))


class At:
    """An effect hook that calls a function before or after the nth effect with a name."""

    def __init__(self, when: str, name: str, call: Callable[[], object], nth: int = 1) -> None:
        self._point, self._call, self._left = (when, name), call, nth

    def _reach(self, when: str, effect: Effect) -> None:
        if (when, effect.name) == self._point:
            self._left -= 1
            if self._left == 0:
                self._call()

    async def before(self, effect: Effect) -> None:
        self._reach("before", effect)

    async def after(self, effect: Effect) -> None:
        self._reach("after", effect)


def kill() -> None:
    raise Crash


def changes(cluster: SimCluster, verb: str) -> list[str]:
    return [c.target for c in cluster.world.changes if c.verb == verb]


async def complete(cluster: SimCluster, plan: Plan, run: str = RUN, hook: At | None = None) -> None:
    ended = await run_plan(cluster, plan, run=run, hook=hook)
    assert ended.outcome == "done", ended.why


async def abort(cluster: SimCluster, plan: Plan) -> None:
    cluster.journal.append(Aborted(at=cluster.world.now, run=RUN, why="test.", by="ana"))
    ended = await run_plan(cluster, plan)
    assert ended.outcome == "aborted", ended.why
