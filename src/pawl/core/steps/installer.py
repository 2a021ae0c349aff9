"""Record the new versions in kubeadm-config, the package sources and the Kubespray inventory."""

from collections.abc import Mapping, Sequence

from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Context
from pawl.core.formats import package_sources
from pawl.core.model.actions import SetEtcdTag, UpdateInventory, UpdatePackageSources
from pawl.core.model.errors import ConfigError, StepFailed, Unreachable
from pawl.core.model.facts.cluster import Host
from pawl.core.model.facts.kubespray import INVENTORY_UPDATED, yaml_lines
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.version import minor_of
from pawl.core.planning.kubespray import variables
from pawl.core.steps.executors import performs
from pawl.core.steps.kubeadm import PARALLEL_HOSTS, require_kubeadm


@performs(SetEtcdTag)
async def set_etcd_tag(action: SetEtcdTag, ctx: Context) -> str:
    setting = f"etcd {action.image_tag}" if action.image_tag else "no etcd version"
    async with ctx.effect("update-kubeadm-config", setting, on_host=False):
        await ctx.ports.kube.set_etcd_tag(action.image_tag, is_recorded=action.is_recorded)
    return f"kubeadm-config specifies {setting}."


@performs(UpdatePackageSources)
async def update_package_sources(action: UpdatePackageSources, ctx: Context) -> str:
    """Change the announced files, except on the hosts whose kubelet the run has skipped."""
    kubeadm, announced = require_kubeadm(ctx), ctx.plan.changes_of(ctx.step.id)
    names = {subject.rpartition(":")[0] for subject in announced}
    updated: set[str] = set()

    async def update(host: Host) -> None:
        if minor_of(host.component("kubelet").selected_version) != minor_of(action.minor):
            return
        try:
            for path, old in package_sources.outdated(host, action.minor).items():
                if f"{host.name}:{path}" in announced:
                    async with ctx.effect("update-package-sources", host.name) as epoch:
                        await kubeadm.set_package_minor(host.name, path, old, action.minor, epoch)
        except Unreachable:
            if ctx.state.api_server(host.name) is not None:
                raise
        else:
            updated.add(host.name)

    await gather(update, [h for h in ctx.state.hosts if h.name in names], PARALLEL_HOSTS)
    skipped = f" Skipped: {abbreviate(sorted(names - updated))}." if names - updated else ""
    return (
        f"the package repository is at {action.minor} on {counted(len(updated), 'host')}.{skipped}"
    )


@performs(UpdateInventory)
async def update_inventory(action: UpdateInventory, ctx: Context) -> str:
    problem = await _write_inventory(action, ctx)
    if problem and action.is_required:
        raise StepFailed(
            f"cannot update the Kubespray inventory: {problem}. After the next step, a playbook "
            "with the old etcd version would stop every member. Update the inventory, then run "
            "`pawl run`."
        )
    if problem:
        return f"cannot update the Kubespray inventory: {problem}. The report has the lines to add."
    ctx.reach(INVENTORY_UPDATED)
    return f"the Kubespray inventory has {', '.join(action.versions)}."


async def _write_inventory(action: UpdateInventory, ctx: Context) -> str | None:
    """Set the variables, and return why the inventory does not have them afterward, or None."""
    inventory = ctx.ports.kubespray
    if inventory is None:
        return "kubespray.inventory is not set in pawl.yaml"
    try:
        current = inventory.read(ctx.state)
        wanted = variables(action, current, ctx.state)
        if not (names := current.outdated(wanted)):
            return None
        lines = "; ".join(yaml_lines({name: wanted[name] for name in names}))
        diffs = inventory.diffs(ctx.state, wanted)
        if file := _unannounced_file(diffs, ctx.plan.changes_of(ctx.step.id)):
            return f"{file} needs a change that the plan does not announce ({lines})"
        if diffs:
            async with ctx.effect("update-inventory", ", ".join(names), on_host=False):
                inventory.write(ctx.state, wanted)
        if names := inventory.read(ctx.state).outdated(wanted):
            return f"pawl cannot edit the definition of {', '.join(names)}"
    except ConfigError as error:
        return f"{error.where} {'; '.join(error.problems)}".removesuffix(".")
    return None


def _unannounced_file(
    diffs: Mapping[str, Sequence[str]], announced: Mapping[str, Sequence[str]]
) -> str | None:
    """Return a file whose diff is not in the plan, as after an edit of the old value."""
    for file, diff in diffs.items():
        # The machine that made the plan can have its copy of the inventory in another directory.
        approved = (lines for path, lines in announced.items() if path.endswith(f"/{file}"))
        if set(diff).difference(*approved):
            return file
    return None
