"""Upload new binaries to a host ahead of an upgrade, without replacing the running ones, and check
that they accept the current flags."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from pawl.core.engine.context import Context
from pawl.core.model.actions import StageBinaries, UpgradeApiServer, UpgradeController
from pawl.core.model.binaries import HostComponent, approved_checksums, contains_files
from pawl.core.model.errors import ArtifactError, StepFailed
from pawl.core.model.facts import etcd_flags, flags
from pawl.core.model.facts.cluster import Host
from pawl.core.model.settings.layout import CONTAINERD, WORKER
from pawl.core.model.version import Version
from pawl.core.ports.hosts import StagedFile
from pawl.core.steps import binaries, v2_store
from pawl.core.steps.executors import perform, performs
from pawl.core.steps.reachability import wait_for_host

API_SERVER = "kube-apiserver"


async def stage(ctx: Context, place: HostComponent) -> Host:
    """Place a component version's binaries on a host ahead of the upgrade, unless they are already
    recorded as present. Return the host's state afterward."""
    host = await wait_for_host(ctx, place.host)
    if binaries.is_recorded_as_staged(ctx, place) and await binaries.has_image(ctx, place):
        return host
    pulled = ctx.tools.runtime.delivery(place.component) == "image"
    withdrawn = any(row.withdrawn and row.is_for(place) for row in ctx.plan.binaries)
    is_present = pulled or withdrawn or await binaries.is_staged(ctx, place)
    files = _files_on_host(ctx, place) if is_present else await _fetch_files(ctx, place)
    if pulled and place.component == "etcd":
        files = await _with_etcdutl(ctx, place, files)
    async with ctx.effect("stage", f"{place.host}/{place.component} {place.version}") as epoch:
        await ctx.tools.runtime.stage(place.host, place.component, place.version, files, epoch)
    return await wait_for_host(ctx, place.host)


@performs(StageBinaries)
async def stage_binaries(action: StageBinaries, ctx: Context) -> str:
    place = HostComponent(host=action.host, component=action.component, version=action.version)
    host = await stage(ctx, place)
    in_use = host.component(action.component).flags
    if action.component == "etcd":
        await v2_store.require_empty(ctx, action.host, action.version)
        in_use = etcd_flags.for_validation(
            action.version, ctx.state.members, host.component("etcd")
        )
    graceful_stop = (
        ctx.plan.graceful_stops.get(action.host) if action.component == API_SERVER else None
    )
    with_graceful_stop = flags.with_defaults(in_use, graceful_stop.flags if graceful_stop else ())
    flag_sets = {in_use, flags.with_emulation(with_graceful_stop, _planned_emulation(action, ctx))}
    errors: list[str] = []
    for flag_set in sorted(flag_sets):
        errors += await ctx.tools.runtime.flag_errors(
            action.host, action.component, action.version, flag_set
        )
    if errors:
        raise StepFailed(rejection(place, errors))
    await _stage_rollback(ctx, host, place)
    settings = "configuration" if action.component == CONTAINERD else "flags"
    release = f"{action.component} {action.version}"
    return f"{release} is staged on {action.host} and accepts its {settings}."


def rejection(place: HostComponent, errors: Sequence[str]) -> str:
    """Return the error message for a staged binary that rejects the host's current settings."""
    settings = "settings" if place.component == CONTAINERD else "flags"
    return (
        f"{place.component} {place.version} does not accept the {settings} in use on {place.host}: "
        f"{' '.join(dict.fromkeys(errors))} Fix them on that host, then run `pawl run`."
    )


async def stage_ahead(ctx: Context) -> str:
    """Perform a staging step before the run starts.

    The flags are checked only during the run, because earlier steps of the plan may change them.
    containerd's configuration is checked now, because no step changes it.
    """
    action = ctx.step.action
    if not isinstance(action, StageBinaries) or action.component == CONTAINERD:
        return await perform(action, ctx)
    (place,) = action.installs(ctx.state)
    await _stage_rollback(ctx, await stage(ctx, place), place)
    if action.component == "etcd":
        await v2_store.require_empty(ctx, action.host, action.version)
    return f"{action.component} {action.version} is staged on {action.host}."


async def _stage_rollback(ctx: Context, host: Host, place: HostComponent) -> None:
    """Upload a component's current version to the host for a possible rollback, if installing the
    new version's packages would overwrite its files.

    A rollback then does not have to wait for an upload while the host is out of service.
    """
    current = replace(place, version=host.component(place.component).selected_version)
    replaced = ctx.tools.runtime.delivery(place.component) == "packages"
    if (
        replaced
        and current.version != place.version
        and approved_checksums(ctx.plan.binaries, current)
    ):
        await stage(ctx, current)


def _files_on_host(ctx: Context, place: HostComponent) -> list[StagedFile]:
    checksums = binaries.require_checksums(ctx, place)
    return [StagedFile(name=name, path=None, sha256=sha256) for name, sha256 in checksums.items()]


async def _with_etcdutl(
    ctx: Context, place: HostComponent, files: list[StagedFile]
) -> list[StagedFile]:
    """Return the files to place on a host for an etcd container image, with a locally fetched
    etcdutl binary added. The list is unchanged if the host already has all the files.

    Some etcd images do not include etcdutl (see `engine.checksums`).
    """
    if all(f.name != "etcdutl" for f in files) or await binaries.is_staged(ctx, place):
        return files
    host = ctx.state.host(place.host)
    try:
        artifact = await ctx.tools.artifacts.fetch(
            "etcd", place.version, architecture=host.architecture if host else ""
        )
    except ArtifactError:
        return files  # The image may include it. If not, staging reports the missing file.
    copies = {f.sha256: f.path for f in artifact.files if f.name == "etcdutl"}
    return [replace(f, path=copies.get(f.sha256)) for f in files]


async def _fetch_files(ctx: Context, place: HostComponent) -> list[StagedFile]:
    """Fetch the binaries of a component version. Raises `StepFailed` if they do not match the
    checksums in the upgrade plan."""
    expected = binaries.require_checksums(ctx, place)
    host = ctx.state.host(place.host)
    artifact = await ctx.tools.artifacts.fetch(
        place.component,
        Version.parse(place.version),
        architecture=host.architecture if host else "",
    )
    if not contains_files({f.name: f.sha256 for f in artifact.files}, expected):
        raise StepFailed(
            f"{place.component} {place.version} on {place.host} does not match the plan, and the "
            f"artifact source ({artifact.source}) has different files for that version. Create a "
            "new plan."
        )
    return [
        StagedFile(name=f.name, path=f.path, sha256=f.sha256, download=f.download, size=f.size)
        for f in artifact.files
        if f.name in expected
    ]


async def ensure_staged(ctx: Context, place: HostComponent) -> None:
    """Upload a component version's binaries to the host again if they are missing or have been
    modified."""
    if not await binaries.is_staged(ctx, place):
        # Other delivery methods may not have been staged before.
        if ctx.tools.runtime.delivery(place.component) == "files":
            ctx.waiting(
                f"{place.component} {place.version} on {place.host} is missing or was modified. "
                "Staging it again."
            )
        action = StageBinaries(host=place.host, component=place.component, version=place.version)
        await stage_binaries(action, ctx)


def _planned_emulation(action: StageBinaries, ctx: Context) -> str:
    """Return the `--emulated-version` that the plan sets for a new binary on a host, or "" if it
    sets none."""
    for step in ctx.plan.steps if action.component not in WORKER else ():
        upgrade = step.action
        if not isinstance(upgrade, UpgradeApiServer | UpgradeController):
            continue
        name = API_SERVER if isinstance(upgrade, UpgradeApiServer) else upgrade.component
        if (upgrade.host, name, upgrade.target) == (action.host, action.component, action.version):
            return upgrade.emulate
    return ""
