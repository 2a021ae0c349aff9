"""Remove the staged files that no rollback needs, at the end of a run."""

from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress

from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Context
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import Version


async def remove_unneeded(ctx: Context) -> str:
    """Remove unneeded versions of the components that the plan has changed.

    Returns a note about the hosts on which the removal failed, or "". It does not fail the run.
    """
    components: dict[str, dict[str, str]] = defaultdict(dict)
    for action in (s.action for s in ctx.plan.steps if not ctx.skips(s.action)):
        for install in action.installs(ctx.state):
            components[install.host][install.component] = install.version
    failed = set()

    async def clean(host: str) -> None:
        for name, target in sorted(components[host].items()):
            planned = {row.version for row in ctx.plan.binaries if row.component == name}
            installed = ctx.state.installed(host, name)
            is_packaged = ctx.ports.runtime.delivery(name) == "packages"
            reverted = is_packaged and installed.selected_version == target
            for version in unneeded_versions(installed, planned, reverted=reverted):
                try:
                    async with ctx.effect("remove-staged", f"{host}/{name} {version}") as epoch:
                        await ctx.ports.hosts.remove_staged(host, name, version, epoch)
                except StepFailed, Unreachable:
                    failed.add(host)

    await gather(clean, sorted(components))
    return f" Old staged files remain on {abbreviate(sorted(failed))}." if failed else ""


def unneeded_versions(
    installed: Installed, planned: Collection[str], *, reverted: bool
) -> list[str]:
    """Return the staged versions of a component that pawl can delete.

    The previous version stays, because an earlier run may have started this upgrade. So do files
    that pawl has not verified, and newer versions that were staged for another plan.

    Args:
        planned: The versions that the plan installs or may roll back to.
        reverted: Whether to include the planned versions that are newer than the selected one.
    """
    versions = {}
    for name in (*installed.staged, installed.selected_version):
        with suppress(ValueError):  # another directory of the operator
            versions[name] = Version.parse(name)
    if (selected := versions.get(installed.selected_version)) is None:
        return []
    older = sorted((n for n in versions if versions[n] < selected), key=versions.__getitem__)
    unneeded = [n for n in older[:-1] if n not in planned]
    unneeded += [n for n in versions if reverted and n in planned and versions[n] > selected]
    return [n for n in unneeded if installed.staged[n] and n != installed.running_version]
