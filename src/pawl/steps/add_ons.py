"""Add-ons: written by kubeadm or by a command of pawl.yaml, rolled out by their controllers."""

from __future__ import annotations

from pawl.engine.context import Context
from pawl.model.actions import InstallAddOn, SetAddOnImages, UpgradeAddOns
from pawl.model.binaries import Place
from pawl.model.errors import StepFailed
from pawl.model.facts.add_ons import OF_KUBEADM, name_of, release_of
from pawl.model.facts.cluster import AddOn
from pawl.model.settings.add_ons import AddOnConfig
from pawl.steps import component, staging
from pawl.steps.executors import performs


@performs(UpgradeAddOns)
async def upgrade_add_ons(action: UpgradeAddOns, ctx: Context) -> str:
    """Have kubeadm write the add-ons that are still there, kube-proxy first: while its pods change
    on one node after the other, CoreDNS is done.

    It would install one that is gone: kube-proxy too, beside a network plugin that has taken over
    its work (kubernetes/kubeadm#3137).
    """
    kubeadm, host, version = ctx.tools.kubeadm, action.host, action.target
    if kubeadm is None:
        raise StepFailed(
            "`layout.kind` is not kubeadm any more, so pawl does not know who writes the add-ons: "
            "make a new plan."
        )
    await staging.lay_again(ctx, Place(host=host, component="kubelet", version=version))
    release = component.release(ctx, host, "kubelet", version)
    found = [await ctx.tools.add_ons.read(w) for w in OF_KUBEADM if w in action.old]
    there = {a.workload: OF_KUBEADM[a.workload] for a in found if a and not a.kept_by_others}
    for name in there.values():
        async with ctx.effect("kubeadm-upgrade", f"{host} {name} {version}") as epoch:
            await kubeadm.upgrade(host, name, release, epoch)
    for workload in reversed(there):
        await _rolled_out(ctx, workload)
    if not there:
        return "this cluster has neither kube-proxy nor CoreDNS of kubeadm any more."
    return f"{' and '.join(sorted(there.values()))} run everywhere as kubeadm {version} has them."


@performs(SetAddOnImages)
async def set_add_on_images(action: SetAddOnImages, ctx: Context) -> str:
    workload = action.workload
    if (await _read(ctx, workload)).images != action.images:
        async with ctx.effect("set-images", workload, on_host=False):
            await ctx.tools.add_ons.set_images(workload, action.images)
    await _rolled_out(ctx, workload)
    return f"{name_of(workload)} runs {', '.join(image for _, image in action.images)} everywhere."


@performs(InstallAddOn)
async def install_add_on(action: InstallAddOn, ctx: Context) -> str:
    """Install the new release once the old one is well, and the command has shown by dry runs that
    it knows both. On the way back nothing is asked first: the add-on may be broken."""
    workload, name, own = action.workload, name_of(action.workload), _as_approved(action, ctx)
    runs = release_of(await _read(ctx, workload))
    if runs not in (action.old, action.new):
        raise StepFailed(
            f"{name} runs {runs or 'an image that names no release'}, but the plan takes it from "
            f"{action.old} to {action.new}: somebody changed it. Make a new plan."
        )
    if runs == action.old and not action.goes_back:
        await _rolled_out(ctx, workload)
        for version in (action.old, action.new):
            ctx.waiting(f"a dry run of the command that installs {name} {version}.")
            await ctx.tools.add_ons.install(own, version, dry_run=True)
        ctx.safe_point()
    ctx.waiting(f"the command that installs {name} {action.new} is running.")
    async with ctx.effect("install-add-on", f"{workload} {action.new}", on_host=False):
        await ctx.tools.add_ons.install(own, action.new)
    if (runs := release_of(await _read(ctx, workload))) != action.new:
        raise StepFailed(
            f"the command that installs {name} {action.new} has ended well, but {workload} has "
            f"the image of {runs or 'no release'}. Look at `install` of this add-on in pawl.yaml."
        )
    await _rolled_out(ctx, workload)
    return f"{name} runs {action.new} everywhere."


def _as_approved(action: InstallAddOn, ctx: Context) -> AddOnConfig:
    """Return the add-on's settings. Raises `StepFailed` if its command was changed in pawl.yaml
    after the run started."""
    for own in ctx.tools.config.add_ons:
        if (own.workload, own.install) == (action.workload, action.install):
            return own
    raise StepFailed(
        f"`add_ons` in pawl.yaml has no longer the command for {action.workload} that the plan "
        "names: put it back, or make a new plan."
    )


async def _read(ctx: Context, workload: str) -> AddOn:
    found = await ctx.tools.add_ons.read(workload)
    if found is None:
        raise StepFailed(f"{workload} is gone: find out who removed it, then make a new plan.")
    return found


async def _rolled_out(ctx: Context, workload: str) -> None:
    """Wait until the workload's rolling update is complete; raise `StepFailed` when no new pod has
    become available for `timeouts.daemonsets_ready`."""

    async def why() -> str:
        ctx.safe_point()
        return (await _read(ctx, workload)).rolling

    seconds, before = ctx.timeouts.daemonsets_ready, ""
    while seconds and (reason := await ctx.asked(why, seconds)):
        if reason == before:
            namespace, kind, name = workload.split("/")
            await ctx.look_everywhere()
            raise StepFailed(
                f"{reason}, and none came for {seconds:.0f} s. Look at its pods: kubectl -n "
                f"{namespace} describe {kind.lower()}/{name}. Then: pawl resume. {ctx.way_back()}"
            )
        before = reason
