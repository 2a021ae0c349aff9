"""Check the changes to kubeadm's objects against the plan, before and after they are made."""

from collections.abc import Sequence

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.formats import kubeadm_objects
from pawl.core.model.actions import MigrateKubeletConfig, SyncKubeadmConfig, UpgradeNode
from pawl.core.model.changes import ObjectUpdate
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.plan import Step
from pawl.core.planning.kubeadm import control_plane_hosts
from pawl.core.rules import versions


async def preview(ctx: Context, steps: Sequence[Step]) -> list[ObjectUpdate]:
    """Return what these steps will do to kubeadm's objects.

    Raises:
        StepFailed: The result is unknown, or has a conflict that the plan does not accept.
    """
    if ctx.ports.kubeadm is None:
        return []
    try:
        updates = await ctx.ports.kubeadm.preview(ctx.plan, steps, control_plane_hosts(ctx.state))
    except StepFailed as error:
        if isinstance(error, Temporary | Unreachable):
            raise
        raise StepFailed(f"{str(error).rstrip('.')}. Fix that, then run `pawl run`.") from error
    for update in updates:
        for conflict in kubeadm_objects.conflict_findings(update):
            if not ctx.accepts(conflict):
                raise StepFailed(f"{conflict.sentence()} {_new_plan(ctx)}")
    return updates


async def restore_overwritten(ctx: Context, step: Step, configured: str) -> bool:
    """Restore the operator's objects if pawl 0.6 left this step in the middle of `kubeadm upgrade
    apply`, and return whether it did. `configured` is the version in kubeadm-config, which kubeadm
    writes first and the restore writes last."""
    action, kubeadm = step.action, ctx.ports.kubeadm
    is_applied = isinstance(action, SyncKubeadmConfig) and action.target == configured
    if not (kubeadm and is_applied and action.host):
        return False
    if not (update := await kubeadm.overwritten(ctx.plan, action.host, configured)):
        return False
    target = f"{action.host} restore {configured}"
    async with gate.destructive(ctx, "kubeadm-upgrade", target, [], on_host=False):
        await kubeadm.write(update)
    return True


async def restore_during_abort(ctx: Context, step: Step) -> list[str]:
    """Restore what pawl 0.6 let kubeadm overwrite in this step, and return notes about it."""
    notes = await _restore_kubelet_files(ctx, step)
    try:
        if await restore_overwritten(ctx, step, ctx.state.kubeadm_version):
            notes.append("Restored the objects that kubeadm had overwritten.")
    except Unreachable:
        if (host := ctx.state.host(step.action.host)) and host.reachable:
            raise
        return [  # A dead host must not prevent the abort.
            f"{step.action.host} is unreachable. If pawl 0.6 started this run, check whether "
            "kubeadm's ConfigMaps and RBAC rules still have your changes."
        ]
    return notes


async def _restore_kubelet_files(ctx: Context, step: Step) -> list[str]:
    action, kubeadm = step.action, ctx.ports.kubeadm
    if not (kubeadm and isinstance(action, SyncKubeadmConfig | MigrateKubeletConfig | UpgradeNode)):
        return []
    name = action.on(ctx.state) if isinstance(action, UpgradeNode) else action.host
    if not ((host := ctx.state.host(name)) and host.ssh and host.reachable):
        return []
    try:
        async with ctx.effect("restore-kubelet-files", name) as epoch:
            is_restored = await kubeadm.restore_kubelet_files(name, epoch)
    except StepFailed as error:
        if isinstance(error, Temporary | Unreachable):
            raise
        return [str(error)]  # The kubelet keeps running, so the abort can complete.
    return [f"Restored the kubelet's configuration on {name}."] if is_restored else []


def require_announced(ctx: Context, updates: Sequence[ObjectUpdate]) -> None:
    """Raise `StepFailed` if the updates exceed the plan's diffs, and nothing has changed yet.

    A run that has lost its journal stages again, although the cluster has moved on.
    """
    if versions.running(ctx.state) == ctx.plan.source.versions and _has_diffs(ctx, updates):
        for update in updates:
            for change in kubeadm_objects.unannounced(update, ctx.plan.changes_of(update.step)):
                raise StepFailed(
                    f"{change.subject} would change in a way that the plan does not announce: "
                    f"{'; '.join(line.strip() for line in change.diff[:3])}. {_new_plan(ctx)}"
                )


def report_unannounced(ctx: Context, update: ObjectUpdate) -> None:
    """Report the parts of a completed update that exceed the plan's diffs."""
    if _has_diffs(ctx, [update]):
        for change in kubeadm_objects.unannounced(update, ctx.plan.changes_of(update.step)):
            ctx.report_change(change)


def _has_diffs(ctx: Context, updates: Sequence[ObjectUpdate]) -> bool:
    """Return whether kubeadm could run when the plan was made."""
    return any(ctx.plan.changes_of(update.step) for update in updates)


def _new_plan(ctx: Context) -> str:
    return f"Run `pawl runs abort`, then `{ctx.plan.target.command}`."
