"""Stage binaries on a host next to the running ones, and validate their flags."""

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
    """Stage a release on a host unless it is recorded as staged, and return the host's state."""
    host = await reachable(ctx, place.host)
    if programs.on_record(ctx, place) and await programs.has_image(ctx, place):
        return host
    pulled = ctx.tools.runtime.comes_as(place.component) == "image"
    is_present = pulled or await programs.lie_there(ctx, place)
    files = _lying(ctx, place) if is_present else await _fetched(ctx, place)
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
    graceful_stop = (
        ctx.plan.graceful_stops.get(action.host) if action.component == API_SERVER else None
    )
    with_graceful_stop = flags.with_absent(in_use, graceful_stop.flags if graceful_stop else ())
    flag_sets = {in_use, flags.with_emulation(with_graceful_stop, _emulate(action, ctx))}
    errors: list[str] = []
    for flag_set in sorted(flag_sets):
        errors += await ctx.tools.runtime.accepts_flags(
            action.host, action.component, action.version, flag_set
        )
    if errors:
        details = " ".join(dict.fromkeys(errors))
        raise StepFailed(
            f"{action.component} {action.version} does not accept the flags in use on "
            f"{action.host}: {details} Fix them on that host, then run `pawl resume`."
        )
    await _lay_way_back(ctx, host, place)
    return f"{action.component} {action.version} is staged on {action.host} and accepts its flags."


async def _lay_way_back(ctx: Context, host: Host, place: Place) -> None:
    """Stage the current release too, if installing `place` replaces its files.

    A rollback then does not have to wait for an upload while the host is out of service.
    """
    current = replace(place, version=host.of(place.component).chosen)
    replaced = ctx.tools.runtime.comes_as(place.component) == "packages"
    if replaced and current.version != place.version and approved(ctx.plan.binaries, current):
        await lay(ctx, current)


def _lying(ctx: Context, place: Place) -> list[StagedFile]:
    checksums = programs.files_of(ctx, place)
    return [StagedFile(name=name, path=None, sha256=sha256) for name, sha256 in checksums.items()]


async def _with_etcdutl(ctx: Context, place: Place, files: list[StagedFile]) -> list[StagedFile]:
    """Add a local copy of etcdutl to the files of an etcd image, unless all are already staged.

    Some etcd images do not include etcdutl (see `engine.checksums`).
    """
    if all(f.name != "etcdutl" for f in files) or await programs.lie_there(ctx, place):
        return files
    host = ctx.state.host(place.host)
    try:
        artifact = await ctx.tools.artifacts.fetch(
            "etcd", place.version, processor=host.processor if host else ""
        )
    except ArtifactError:
        return files  # The image may include it. If not, staging reports the missing file.
    copies = {f.sha256: f.path for f in artifact.files if f.name == "etcdutl"}
    return [replace(f, path=copies.get(f.sha256)) for f in files]


async def _fetched(ctx: Context, place: Place) -> list[StagedFile]:
    """Fetch the release's files. Raises `StepFailed` if they do not match the plan's checksums."""
    expected = programs.files_of(ctx, place)
    host = ctx.state.host(place.host)
    artifact = await ctx.tools.artifacts.fetch(
        place.component, Version.parse(place.version), processor=host.processor if host else ""
    )
    if not holds({f.name: f.sha256 for f in artifact.files}, expected):
        raise StepFailed(
            f"{place.component} {place.version} on {place.host} does not match the plan, and the "
            f"artifact source ({artifact.source}) has different files for that version. Create a "
            "new plan."
        )
    return [StagedFile(name=f.name, path=f.path, sha256=f.sha256) for f in artifact.files]


async def lay_again(ctx: Context, place: Place) -> None:
    """Stage the binaries again if they are missing or have changed."""
    if not await programs.lie_there(ctx, place):
        # Other delivery methods may not have been staged before.
        if ctx.tools.runtime.comes_as(place.component) == "files":
            ctx.waiting(
                f"{place.component} {place.version} on {place.host} is missing or was modified. "
                "Staging it again."
            )
        action = StageBinaries(host=place.host, component=place.component, version=place.version)
        await stage_binaries(action, ctx)


def _emulate(action: StageBinaries, ctx: Context) -> str:
    """Return the minor version that this binary will emulate on this host, or ""."""
    for step in ctx.plan.steps:
        upgrade = step.action
        if not isinstance(upgrade, SwapApiServer | SwapController):
            continue
        name = API_SERVER if isinstance(upgrade, SwapApiServer) else upgrade.component
        if (upgrade.host, name, upgrade.target) == (action.host, action.component, action.version):
            return upgrade.emulate
    return ""
