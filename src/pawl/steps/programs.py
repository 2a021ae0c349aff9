"""Compare the files on a host with the checksums that the plan approves."""

from __future__ import annotations

from functools import partial

from pawl.engine.concurrent import gather
from pawl.engine.context import Context
from pawl.model.actions import StageBinaries
from pawl.model.actions.action import Action
from pawl.model.binaries import Place, approved, holds
from pawl.model.errors import StepFailed
from pawl.model.facts.cluster import Sums

STARTS = 60.0
"""The timeout for all components on a new machine to start."""


def files_of(ctx: Context, place: Place) -> Sums:
    """Return the plan's checksums for a release on a host; raise `StepFailed` if it has none."""
    files = approved(ctx.plan.binaries, place)
    if not files:
        raise StepFailed(
            f"the plan has no checksums for {place.component} {place.version} on {place.host}, "
            "so pawl will not run it. Create a new plan."
        )
    return files


def on_record(ctx: Context, place: Place) -> bool:
    """Return whether the host's records show the approved files as staged and unchanged."""
    ready = ctx.state.installed(place.host, place.component).ready
    return holds(ready.get(place.version, {}), files_of(ctx, place))


async def has_image(ctx: Context, place: Place) -> bool:
    """Return whether the verified image is still on the host. True if there is no image."""
    return await ctx.tools.runtime.has_image(place.host, place.component, place.version)


async def lie_there(ctx: Context, place: Place) -> bool:
    """Return whether the approved files are on the host, hashing them if they are not recorded."""
    if not on_record(ctx, place):
        found = await ctx.tools.runtime.sums(place.host, place.component, place.version)
        if not holds(found, files_of(ctx, place)):
            return False
    return await has_image(ctx, place)


async def other(ctx: Context, place: Place) -> str:
    """Return why the running binary is not the approved one, or "" if it is."""
    expected = files_of(ctx, place).get(place.component, "")
    actual = await ctx.tools.runtime.program(place.host, place.component)
    if actual == expected:
        return ""
    if not actual:
        return f"{place.component} on {place.host} is not running."
    return (
        f"{place.component} on {place.host} runs a binary that differs from the {place.version} in "
        f"the plan: its SHA-256 is {actual[:12]}…, not {expected[:12]}…"
    )


async def require_approved(ctx: Context, place: Place) -> None:
    """Raise `StepFailed` unless the running binary is the approved one."""
    if mismatch := await other(ctx, place):
        raise StepFailed(f"{mismatch} Find out what changed it, then run `pawl resume`.")


async def from_image(ctx: Context, action: Action) -> None:
    """Raise `StepFailed` unless a new machine runs the approved binaries."""
    for place in action.installs(ctx.state):

        async def mismatch(place: Place = place) -> str:
            return await other(ctx, place)

        if reason := await ctx.asked(mismatch, STARTS):
            raise StepFailed(
                f"{reason} Build the machine image from the same files, or add their location to "
                "`artifacts`, and create a new plan."
            )


async def all_others(ctx: Context, behind: set[str]) -> list[str]:
    """Return a message for each running binary that differs from the last one the plan installs.

    The nodes in `behind` are skipped.
    """
    last: dict[tuple[str, str], Place] = {}
    for action in (s.action for s in ctx.plan.steps):
        if action.node not in behind and not isinstance(action, StageBinaries):
            last.update({(p.host, p.component): p for p in action.installs(ctx.state)})
    found = await gather(
        partial(_others, ctx),
        [[p for p in last.values() if p.host == host.name] for host in ctx.state.hosts],
    )
    return [reason for reasons in found for reason in reasons]


async def _others(ctx: Context, places: list[Place]) -> list[str]:
    """Hash one binary at a time, so that the host's API server is not starved of CPU."""
    return [reason for place in places if (reason := await other(ctx, place))]
