"""A repair that changes a version verifies the running binary, like any other step."""

from types import SimpleNamespace

import pytest

from pawl.core.model.actions import RepairComponent
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import edits
from pawl.core.steps.repair import repair_component
from support.sim.harness import virtual
from support.sim.step_context import perform_as, returning, show, step_context, use


@virtual
async def test_repair_fails_if_the_running_binary_is_not_the_approved_one() -> None:
    host, name = "cp-2", "kube-scheduler"
    action = RepairComponent(host=host, component=name, source="1.36.0", target="1.36.1")
    async with step_context() as ctx:
        perform_as(ctx, action)
        show(ctx, edits.started(ctx.state, host, name, action.target))
        use(ctx, runtime=SimpleNamespace(running_checksum=returning("0" * 64)))
        with pytest.raises(StepFailed, match="runs a binary that differs"):
            await repair_component(action, ctx)
