"""Binaries onto a host, beside the running ones, and the question whether they take its flags."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.engine.context import Context
from pawl.model.actions import StageBinaries, SwapApiServer, SwapController
from pawl.model.binaries import Place, approved, holds
from pawl.model.errors import ArtifactError, StepFailed
from pawl.model.facts import etcd_flags, flags
from pawl.model.facts.cluster import Host
from pawl.model.version import Version
from pawl.ports.hosts import StagedFile
from pawl.steps import programs
from pawl.steps.executors import performs
from pawl.steps.reachability import reachable

API_SERVER = "kube-apiserver"


async def lay(ctx: Context, place: Place) -> Host:
    """Lay a release on a host, unless it is on record that it lies there; return the host."""
    host = await reachable(ctx, place.host)
    if programs.on_record(ctx, place) and await programs.has_image(ctx, place):
        return host
    pulled = ctx.tools.runtime.comes_as(place.component) == "image"
    known = pulled or await programs.lie_there(ctx, place)
    files = _lying(ctx, place) if known else await _fetched(ctx, place)
    if pulled and place.component == "etcd":
        files = await _with_etcdutl(ctx, place, files)
    async with ctx.effect("stage", f"{place.host}/{place.component} {place.version}") as epoch:
        await ctx.tools.runtime.stage(place.host, place.component, place.version, files, epoch)
    return await reachable(ctx, place.host)


@performs(StageBinaries)
async def stage_binaries(action: StageBinaries, ctx: Context) -> str:
    place = Place(host=action.host, component=action.component, version=action.version)
    host = await lay(ctx, place)
    in_use = host.of(action.component).flags
    if action.component == "etcd":
        in_use = etcd_flags.for_validation(action.version, ctx.state.members, host.of("etcd"))
    more = ctx.plan.graceful_stops.get(action.host) if action.component == API_SERVER else None
    later = flags.with_absent(in_use, more.flags if more else ())
    wanted = {in_use, flags.with_emulation(later, _emulate(action, ctx))}
    complaints: list[str] = []
    for each in sorted(wanted):
        complaints += await ctx.tools.runtime.accepts_flags(
            action.host, action.component, action.version, each
        )
    if complaints:
        told = " ".join(dict.fromkeys(complaints))
        raise StepFailed(
            f"{action.component} {action.version} does not accept the flags in use on "
            f"{action.host}: {told} Fix them there, then: pawl resume."
        )
    await _lay_way_back(ctx, host, place)
    return f"{action.component} {action.version} is staged on {action.host} and accepts its flags."


async def _lay_way_back(ctx: Context, host: Host, place: Place) -> None:
    """Put what runs now on the host too, where `place` will leave nothing of it there: a step must
    not wait for an upload with its machine out of service."""
    runs = replace(place, version=host.of(place.component).chosen)
    replaced = ctx.tools.runtime.comes_as(place.component) == "packages"
    if replaced and runs.version != place.version and approved(ctx.plan.binaries, runs):
        await lay(ctx, runs)


def _lying(ctx: Context, place: Place) -> list[StagedFile]:
    wanted = programs.files_of(ctx, place)
    return [StagedFile(name=name, path=None, sha256=sha256) for name, sha256 in wanted.items()]


async def _with_etcdutl(ctx: Context, place: Place, files: list[StagedFile]) -> list[StagedFile]:
    """Return the files of an image of etcd, with a copy of etcdutl unless all of them are there:
    not every such image has it (`engine.checksums`)."""
    if all(f.name != "etcdutl" for f in files) or await programs.lie_there(ctx, place):
        return files
    host = ctx.state.host(place.host)
    try:
        artifact = await ctx.tools.artifacts.fetch(
            "etcd", place.version, processor=host.processor if host else ""
        )
    except ArtifactError:
        return files  # an image that nothing runs yet may have it; if not, its staging says so
    copies = {f.sha256: f.path for f in artifact.files if f.name == "etcdutl"}
    return [replace(f, path=copies.get(f.sha256)) for f in files]


async def _fetched(ctx: Context, place: Place) -> list[StagedFile]:
    """Return the release's files on this machine; raise `StepFailed` if they are not the plan's."""
    wanted = programs.files_of(ctx, place)
    host = ctx.state.host(place.host)
    artifact = await ctx.tools.artifacts.fetch(
        place.component, Version.parse(place.version), processor=host.processor if host else ""
    )
    if not holds({f.name: f.sha256 for f in artifact.files}, wanted):
        raise StepFailed(
            f"{place.component} {place.version} on {place.host} is not the one in the plan, "
            f"and the artefact source ({artifact.source}) has other files of that version: make a "
            "new plan."
        )
    return [StagedFile(name=f.name, path=f.path, sha256=f.sha256) for f in artifact.files]


async def lay_again(ctx: Context, place: Place) -> None:
    """Put the binaries on the host again if they have vanished or changed since."""
    if not await programs.lie_there(ctx, place):
        if ctx.tools.runtime.comes_as(place.component) == "files":  # others never lay there yet
            ctx.waiting(
                f"{place.component} {place.version} is not on {place.host} any more as it was "
                "approved: it is staged again."
            )
        action = StageBinaries(host=place.host, component=place.component, version=place.version)
        await stage_binaries(action, ctx)


def _emulate(action: StageBinaries, ctx: Context) -> str:
    """Return which minor this binary will emulate on this host; "" for none."""
    for step in ctx.plan.steps:
        swap = step.action
        if not isinstance(swap, SwapApiServer | SwapController):
            continue
        name = API_SERVER if isinstance(swap, SwapApiServer) else swap.component
        if (swap.host, name, swap.target) == (action.host, action.component, action.version):
            return swap.emulate
    return ""
