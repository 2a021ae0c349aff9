"""Compare the files on a host with the checksums that the plan approves."""

from functools import partial

from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Context
from pawl.core.model.actions import UpgradeAddOns
from pawl.core.model.binaries import HostComponent, approved_checksums, contains_files
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import ClusterState, FileChecksums


def require_checksums(ctx: Context, install: HostComponent) -> FileChecksums:
    """Return the checksums that the upgrade plan approves for one component version on a host.
    Raise `StepFailed` if the plan has none."""
    files = approved_checksums(ctx.plan.binaries, install)
    if not files:
        raise StepFailed(
            f"the plan has no checksums for {install.component} {install.version} on "
            f"{install.host}, so pawl will not run it. Create a new plan."
        )
    return files


def is_recorded_as_staged(ctx: Context, install: HostComponent) -> bool:
    """Return whether the checksums stored on a host show that the binaries that the plan approves
    have been uploaded and not modified since."""
    ready = ctx.state.installed(install.host, install.component).staged
    return contains_files(ready.get(install.version, {}), require_checksums(ctx, install))


async def has_image(ctx: Context, install: HostComponent) -> bool:
    """Return whether the container image that pawl verified for a component is still on the host.
    Always True for a component that does not run from an image."""
    return await ctx.ports.runtime.has_image(install.host, install.component, install.version)


async def is_staged(ctx: Context, install: HostComponent) -> bool:
    """Return whether the binaries that the plan approves are on the host. They are hashed again
    unless the host has stored matching checksums for them."""
    if not is_recorded_as_staged(ctx, install):
        found = await ctx.ports.runtime.checksums(install.host, install.component, install.version)
        if not contains_files(found, require_checksums(ctx, install)):
            return False
    return await has_image(ctx, install)


async def checksum_mismatch(ctx: Context, install: HostComponent) -> str | None:
    """Return an error message if the checksum of a running binary differs from the one that the
    upgrade plan approves, or None if they match."""
    expected = require_checksums(ctx, install).get(install.component, "")
    actual = await ctx.ports.runtime.running_checksum(install.host, install.component)
    if actual == expected:
        return None
    if not actual:
        return f"{install.component} on {install.host} is not running."
    return (
        f"{install.component} on {install.host} runs a binary that differs from the "
        f"{install.version} in the plan: its SHA-256 is {actual[:12]}…, not {expected[:12]}…"
    )


async def require_approved(ctx: Context, install: HostComponent) -> None:
    """Raise `StepFailed` unless the checksum of a running binary matches the one that the upgrade
    plan approves."""
    if mismatch := await checksum_mismatch(ctx, install):
        raise StepFailed(f"{mismatch} Find out what changed it, then run `pawl run`.")


async def all_mismatches(ctx: Context, state: ClusterState) -> list[str]:
    """Return an error message for each component whose running binary does not have the checksum of
    the final version that the upgrade plan installs.

    Only the hosts in `state` are checked, except for the nodes that the run has skipped.
    """
    last: dict[tuple[str, str], HostComponent] = {}
    for action in (s.action for s in ctx.plan.steps):
        only_stages = action.NON_DISRUPTIVE or isinstance(action, UpgradeAddOns)
        if not only_stages and not ctx.skips(action):
            last.update({(p.host, p.component): p for p in action.installs(ctx.state)})
    by_host: dict[str, list[HostComponent]] = {host.name: [] for host in state.hosts}
    for install in last.values():
        by_host.get(install.host, []).append(install)
    found = await gather(partial(_host_mismatches, ctx), by_host.values())
    return [reason for reasons in found for reason in reasons]


async def _host_mismatches(ctx: Context, installs: list[HostComponent]) -> list[str]:
    """Return an error message for each running binary on one host that has the wrong checksum. The
    binaries are hashed one at a time, so that the host's API server is not starved of CPU."""
    return [reason for install in installs if (reason := await checksum_mismatch(ctx, install))]
