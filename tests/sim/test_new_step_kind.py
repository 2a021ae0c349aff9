"""Tests that a new step kind needs only a struct, an executor and a planner
(docs/project/extending.md).

The tests define such a kind and execute it in a full run.
"""

import ast
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

import pawl
from pawl.core.engine.context import Context
from pawl.core.model.actions import KINDS
from pawl.core.model.actions.action import Action
from pawl.core.model.plan import Plan, Step, Target, digest_of
from pawl.core.model.replay import fold
from pawl.core.planning import render
from pawl.core.scheduling.step_durations import measure_run
from pawl.core.steps.executors import EXECUTORS, performs
from pawl.simulator.cluster import SimCluster
from support.sim.harness import approve, build_plan, run_plan, virtual

SOURCE = Path(pawl.__file__).parent
STEP_PACKAGES = ("core/model/actions/", "core/steps/", "core/planning/")
"""The packages that define, execute and plan step kinds."""


class Announce(Action, frozen=True, kw_only=True, tag="announce"):
    """Announces the start of the upgrade."""

    SECONDS = 2.0
    whom: str


@pytest.fixture
def performed() -> Iterator[None]:
    @performs(Announce)
    async def announce(action: Announce, ctx: Context) -> str:
        async with ctx.effect("announce", action.whom, on_host=False):
            await ctx.sleep(1.0)
        return f"{action.whom} knows."

    yield
    del EXECUTORS[Announce]


def with_announcement(plan: Plan) -> Plan:
    first = Step(id="announce", phase="preflight", action=Announce(whom="the users"), seconds=2.0)  # type: ignore[arg-type]
    steps = (first, *(replace(s, after=s.after or (first.id,)) for s in plan.steps))
    extended = replace(plan, steps=steps)
    return replace(extended, digest=digest_of(extended))


@pytest.mark.usefixtures("performed")
@virtual
async def test_new_step_kind_needs_only_a_struct_and_an_executor() -> None:
    cluster = SimCluster(kubernetes="1.37.0", etcd=1, control_planes=1, workers=1)
    plan = with_announcement(build_plan(cluster, Target(kubernetes="1.37.0")))
    approve(cluster, plan)
    assert "announce  [2 s]" in render.text(plan)
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    events = cluster.journal.events(result.run)
    assert "the users knows." in [getattr(e, "note", "") for e in events]
    assert measure_run(plan, fold(events)).kinds["announce"].actual == pytest.approx(1.0, abs=0.1)


def kinds_by_other_module() -> dict[str, set[str]]:
    """Return the step kinds that each module outside the step packages refers to."""
    kinds = {k.__name__ for k in KINDS.values()}
    found = {}
    for file in SOURCE.rglob("*.py"):
        module = file.relative_to(SOURCE).as_posix()
        if not module.startswith(STEP_PACKAGES):
            tree = ast.parse(file.read_text())
            for node in ast.walk(tree):
                if isinstance(node, ast.arg):  # A parameter's type does not select a kind.
                    node.annotation = None
            if used := {n.id for n in ast.walk(tree) if isinstance(n, ast.Name)} & kinds:
                found[module] = used
    return found


def test_no_other_module_lists_all_step_kinds() -> None:
    """A module may check for specific kinds, but none may need a change for each new kind."""
    longest = max(kinds_by_other_module().items(), key=lambda m: len(m[1]))
    assert len(longest[1]) <= len(KINDS) / 2, longest


def test_most_step_kinds_are_used_only_in_the_step_packages() -> None:
    places = Counter(kind for kinds in kinds_by_other_module().values() for kind in kinds)
    counts = sorted(places[k.__name__] for k in KINDS.values())
    assert counts[len(counts) // 2] <= 1, places
    assert counts[-1] <= 6, places.most_common(3)
