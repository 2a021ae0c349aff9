"""Run the hooks of a node step.

A hook that has succeeded is recorded in the journal and is not repeated within its step. The
`before_drain` hooks are the exception: they usually check that a drain is safe, so they all run
again until this run has cordoned the node.
"""

import copy
from collections.abc import Collection
from functools import partial

from msgspec.structs import replace

from pawl.core.decision.pending_hooks import pending_hooks
from pawl.core.engine import gate
from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.actions import MaintainNode, NodeAction, ReplaceMachine, UpgradeNode
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.redaction import redact_messages
from pawl.core.model.settings.hooks import HookConfig, HookPoint
from pawl.core.steps.node_checks import DRAINED, OUTDATED, is_drained

HookedAction = UpgradeNode | MaintainNode | ReplaceMachine
RETRY_SECONDS = 10.0


async def run(ctx: Context, action: HookedAction, when: HookPoint) -> None:
    """Run the step's hooks for the point `when`, in order.

    Raises:
        Interrupted: A hook failed and the run was paused, or the run was stopped between attempts.
        StepFailed: pawl.yaml no longer contains a hook as the plan defines it.
        Unreachable: pawl has no verified address for the host.
    """
    for hook in ctx.plan.hooks:
        if hook.when != when or hook.name not in action.maintenance.hooks:
            continue
        if ctx.has_reached(hook.milestone):
            continue
        exact = _unredacted(ctx, hook)
        if exact is None:
            raise StepFailed(
                f"the hook {hook.name} in pawl.yaml differs from the approved one. Restore it and "
                "run `pawl run`, or run `pawl runs abort` and create a new plan."
            )
        if failure := await _run_with_retries(ctx, action, exact):
            why = f"{failure} Fix the cause, then run `pawl run`."
            ctx.pause(why, by="pawl")
            raise Interrupted(why)
        if when != "before_drain":
            ctx.reach(hook.milestone)


async def run_during_abort(ctx: Context, when: HookPoint, skipped: Collection[str]) -> list[str]:
    """Run the pending uncordon hooks for `when`, except those of the `skipped` nodes, and return a
    note for each hook that was tried.

    No hook may block an abort, so each gets one attempt. After a failure, the node's later hooks
    stay pending. On-demand hooks do new work instead of reverting any, so they do not run.
    """
    notes = []
    for step in ctx.plan.steps if ctx.plan.hooks else ():
        action = step.action
        if not isinstance(action, NodeAction) or (action.node and action.node in skipped):
            continue
        pending = [h for h in pending_hooks(ctx.plan, step, ctx.view()) if not h.on_demand]
        if not pending or not _has_begun(ctx, action):
            continue
        if when == "after_uncordon" and any(hook.when != when for hook in pending):
            continue
        if isinstance(action, UpgradeNode):  # The hook must not assume that the node was upgraded.
            action = replace(action, target=action.runs(ctx.state) or action.source)
        step_ctx = copy.copy(ctx)
        step_ctx.step = replace(ctx.step, id=step.id)  # The milestones belong to the node's step.
        for hook in (hook for hook in pending if hook.when == when):
            if failure := await _run_once(step_ctx, action, hook):
                notes.append(failure)
                break
            step_ctx.reach(hook.milestone)
            notes.append(f"Ran the hook {hook.name} for {action.node or action.host}.")
    return notes


def _has_begun(ctx: Context, action: NodeAction) -> bool:
    """Return whether this run has cordoned the node or has started one of its hooks."""
    host = action.on(ctx.state)
    return ctx.intended(ctx.owner, "cordon", action.node) or any(
        ctx.intended(ctx.owner, "run-hook", f"{name} {host}") for name in action.maintenance.hooks
    )


def _unredacted(ctx: Context, hook: HookConfig) -> HookConfig | None:
    """Return the definition of a planned hook in pawl.yaml, or None if it has changed."""
    return next((h for h in ctx.ports.config.hooks if redact_messages(h) == hook), None)


async def _run_once(ctx: Context, action: NodeAction, hook: HookConfig) -> str | None:
    """Make one attempt to run a planned hook. Return why it failed, or None."""
    subject = f"The hook {hook.name} for {action.node or action.host}"
    if (exact := _unredacted(ctx, hook)) is None:
        return f"{subject} did not run, because pawl.yaml no longer has the approved definition."
    try:
        return await _run_with_retries(ctx, action, exact, once=True)
    except (StepFailed, Unreachable) as error:
        return f"{subject} did not run: {str(error).rstrip('.')}."


async def _run_with_retries(
    ctx: Context, action: HookedAction, hook: HookConfig, *, once: bool = False
) -> str | None:
    """Run one hook until it succeeds or times out. Return why it failed, or None."""
    host, subject = action.on(ctx.state), f"The hook {hook.name} for {action.node or action.host}"
    variables = _variables(ctx, action, hook)
    deadline = ctx.now() + hook.timeout
    conditions = [partial(is_drained, ctx, action)] if hook.when == "after_drain" else []
    while True:
        can_retry = hook.retry
        try:
            target, on_host = f"{hook.name} {host}", hook.run_on == "host"
            async with gate.destructive(
                ctx, "run-hook", target, conditions, on_host=on_host
            ) as permit:
                timeout = max(1.0, deadline - ctx.now())
                failure = await ctx.ports.hooks.run(hook, host, variables, timeout, permit.epoch)
        except (Temporary, Unreachable) as error:
            if conditions and ctx.milestone(DRAINED) == OUTDATED:
                raise  # The next attempt of the step drains the node again.
            failure, can_retry = f"did not complete: {str(error).rstrip('.')}", True
        if failure is None:
            return None
        if once or not can_retry:
            return f"{subject} {failure}."
        if ctx.now() + RETRY_SECONDS >= deadline:
            return f"{subject} did not succeed within {hook.timeout:g} s. It last {failure}."
        ctx.waiting(f"{subject} {failure}. Retrying.")
        await ctx.sleep(RETRY_SECONDS)
        ctx.safe_point()


def _variables(ctx: Context, action: HookedAction, hook: HookConfig) -> dict[str, str]:
    """Return the environment variables that describe the node and the step to a hook."""
    name = action.on(ctx.state)
    host = ctx.state.host(name)
    address = host.trusted_address if host else ""
    if not address and not isinstance(action, ReplaceMachine):
        # Tools such as `ansible --limit` select every host if their argument is empty.
        raise Unreachable(
            f"cannot run the hook {hook.name}, because the address of {name} is not verified; "
            "run `pawl status` for the cause"
        )
    operations = {MaintainNode: "maintain", ReplaceMachine: "replace"}
    operation = operations.get(type(action), "upgrade")
    return {
        "PAWL_CLUSTER": ctx.plan.cluster,
        "PAWL_RUN": ctx.run,
        "PAWL_HOOK": hook.when,
        "PAWL_OPERATION": "rollback" if ctx.plan.is_rollback else operation,
        "PAWL_NODE": action.node,
        "PAWL_NODE_RETURNS": "false" if isinstance(action, ReplaceMachine) else "true",
        "PAWL_HOST": name,
        "PAWL_ADDRESS": address,
        "PAWL_POOL": host.maintenance_pool if host else "default",
        "PAWL_FROM_VERSION": action.source,
        "PAWL_TO_VERSION": action.target if isinstance(action, UpgradeNode) else "",
    }
