"""The gate permits an action only after current checks, whatever its conditions are."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.engine import gate
from pawl.core.engine.context import Interrupted
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated, violated_if
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.events import Aborted
from pawl.core.model.facts import edits
from support.sim.harness import virtual
from support.sim.step_context import returning, show, step_context, use


@pytest.mark.parametrize("position", range(3))
@pytest.mark.parametrize(
    ("result", "error"),
    [
        (violated_if("no"), Temporary),
        (Unknown("no"), Temporary),
        (Unreachable("no"), Temporary),
        (Violated("no", "pause"), Interrupted),
        (Violated("no", "fail"), StepFailed),
    ],
)
@virtual
async def test_any_condition_that_does_not_hold_prevents_the_action(
    position: int, result: object, error: type[Exception]
) -> None:
    conditions = [returning(result if n == position else violated_if(None)) for n in range(3)]
    async with step_context() as ctx:
        with pytest.raises(error, match="no") as raised:
            async with gate.destructive(ctx, "stop", "cp-1", conditions):
                pytest.fail("the action was permitted")
        assert raised.type is error
        assert ctx.view().paused == ("no" if error is Interrupted else "")


@virtual
async def test_pause_keeps_its_first_reason() -> None:
    async with step_context() as ctx:
        ctx.pause("lunch", by="test")
        with pytest.raises(Interrupted):
            gate.enforce(ctx, Violated("no", "pause"))
        assert ctx.view().paused == "lunch"


@pytest.mark.parametrize(
    ("seconds", "passes"), [([4.9], 1), ([5.1, 10.1], 2), ([5.1, 10.3, 20], 3), ([6, 1], 2)]
)
@virtual
async def test_slow_checks_are_repeated(seconds: list[float], passes: int) -> None:
    done: list[float] = []

    async def check() -> Verdict:
        done.append(seconds[len(done)])
        await anyio.sleep(done[-1])
        return HOLDS

    async with step_context() as ctx, gate.destructive(ctx, "stop", "cp-1", [check]):
        assert len(done) == passes


@virtual
async def test_uptime_is_read_just_before_the_last_condition() -> None:
    order: list[str] = []

    def note(name: str, result: object) -> Any:
        async def method(*_: object) -> object:
            order.append(name)
            return result

        return method

    async with step_context() as ctx:
        use(ctx, hosts=SimpleNamespace(uptime=note("uptime", 7.0)))
        conditions = [note(name, HOLDS) for name in "abc"]
        async with gate.destructive(ctx, "stop", "cp-1", conditions, timed_by="cp-1") as permit:
            assert (order, permit.uptime) == (["a", "b", "uptime", "c"], 7.0)
        async with gate.destructive(ctx, "stop", "cp-1", []) as permit:
            assert permit.uptime is None


@pytest.mark.parametrize(
    ("options", "ssh", "needs_lease"),
    [({}, True, False), ({"on_host": False}, True, True), ({}, False, True)],
)
@virtual
async def test_lease_is_checked_last_unless_a_host_checks_the_token(
    options: dict[str, Any], ssh: bool, needs_lease: bool
) -> None:
    order = []

    async def check_lease(*, on_host: bool) -> None:
        order.append("token" if on_host else "lease")

    async def condition() -> Verdict:
        order.append("condition")
        return HOLDS

    async with step_context() as ctx:
        vars(ctx)["fence"] = SimpleNamespace(check=check_lease)
        ctx.state = edits.host(ctx.state, "cp-1", ssh=ssh)
        async with gate.destructive(ctx, "stop", "cp-1", [condition], **options):
            assert order == (["condition", "lease"] if needs_lease else ["condition"])


@virtual
async def test_cluster_must_be_identified_as_the_planned_one() -> None:
    async with step_context() as ctx:
        own = ctx.state
        unknown = replace(own, members=(), hosts=())
        other = replace(own, members=tuple(replace(m, member_id="f") for m in own.members))
        for state, reason in ((unknown, "cannot identify"), (other, "none of the plan's member")):
            show(ctx, state)
            with pytest.raises(Temporary, match=reason):
                async with gate.destructive(ctx, "stop", "cp-1", []):
                    pytest.fail("the action was permitted")
        show(ctx, own)
        ctx.state = unknown
        async with gate.destructive(ctx, "stop", "cp-1", []):
            assert ctx.state == own
        show(ctx, other)
        ctx.record(Aborted(why="restored", by="test", **ctx.stamp()))
        async with gate.destructive(ctx, "stop", "cp-1", []):
            assert ctx.state == other


@virtual
async def test_deferred_action_is_checked_when_the_driver_enters_it() -> None:
    async with step_context() as ctx:
        action = gate.destructive(ctx, "stop", "cp-1", [returning(Unknown("no"))])
        async with gate.deferred(action) as before_change:
            with pytest.raises(Temporary):
                await before_change()


@virtual
async def test_restore_needs_every_condition_and_every_host() -> None:
    async def permit(errors: Sequence[Exception], *verdicts: Verdict) -> None:
        fence: Any = SimpleNamespace(claim=returning(errors))
        await gate.permit_restore(fence, ["etcd-1"], [*map(returning, verdicts)])

    await permit([], HOLDS, HOLDS)
    for verdict in (Unknown("no"), Violated("no")):
        with pytest.raises(StepFailed, match="no"):
            await permit([], HOLDS, verdict)
    with pytest.raises(Unreachable):
        await permit([Unreachable("etcd-1")], HOLDS)
