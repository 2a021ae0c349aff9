"""Upload new binaries to a host ahead of an upgrade, without replacing the running ones, and check
that they accept the current flags."""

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


async def stage(ctx: Context, install: HostComponent) -> Host:
    """Place a component version's binaries on a host ahead of the upgrade, unless they are already
    recorded as present. Return the host's state afterward."""
    host = await wait_for_host(ctx, install.host)
    if binaries.is_recorded_as_staged(ctx, install) and await binaries.has_image(ctx, install):
        return host
    pulled = ctx.ports.runtime.delivery(install.component) == "image"
    withdrawn = any(row.withdrawn and row.is_for(install) for row in ctx.plan.binaries)
    is_present = pulled or withdrawn or await binaries.is_staged(ctx, install)
    files = _files_on_host(ctx, install) if is_present else await _fetch_files(ctx, install)
    if pulled and install.component == "etcd":
        files = await _with_etcdutl(ctx, install, files)
    async with ctx.effect(
        "stage", f"{install.host}/{install.component} {install.version}"
    ) as epoch:
        await ctx.ports.runtime.stage(
            install.host, install.component, install.version, files, epoch
        )
    return await wait_for_host(ctx, install.host)


@performs(StageBinaries)
async def stage_binaries(action: StageBinaries, ctx: Context) -> str:
    install = HostComponent(host=action.host, component=action.component, version=action.version)
    host = await stage(ctx, install)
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
        errors += await ctx.ports.runtime.flag_errors(
            action.host, action.component, action.version, flag_set
        )
    if errors:
        raise StepFailed(rejection(install, errors))
    await _stage_rollback(ctx, host, install)
    settings = "configuration" if action.component == CONTAINERD else "flags"
    release = f"{action.component} {action.version}"
    return f"{release} is staged on {action.host} and accepts its {settings}."


def rejection(install: HostComponent, errors: Sequence[str]) -> str:
    """Return the error message for a staged binary that rejects the host's current settings."""
    settings = "settings" if install.component == CONTAINERD else "flags"
    return (
        f"{install.component} {install.version} does not accept the {settings} in use on "
        f"{install.host}: "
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
    note = await stage_files(ctx)
    if action.component == "etcd":
        await v2_store.require_empty(ctx, action.host, action.version)
    return note


async def stage_files(ctx: Context) -> str:
    """Copy and verify the files of a staging step, without executing any of them."""
    action = ctx.step.action
    if not isinstance(action, StageBinaries):
        return "Skipped, because listing the add-on images runs the new kubeadm."
    (install,) = action.installs(ctx.state)
    await _stage_rollback(ctx, await stage(ctx, install), install)
    return f"{action.component} {action.version} is staged on {action.host}."


async def _stage_rollback(ctx: Context, host: Host, install: HostComponent) -> None:
    """Upload a component's current version to the host for a possible rollback, if installing the
    new version's packages would overwrite its files.

    A rollback then does not have to wait for an upload while the host is out of service.
    """
    current = replace(install, version=host.component(install.component).selected_version)
    replaced = ctx.ports.runtime.delivery(install.component) == "packages"
    if (
        replaced
        and current.version != install.version
        and approved_checksums(ctx.plan.binaries, current)
    ):
        await stage(ctx, current)


def _files_on_host(ctx: Context, install: HostComponent) -> list[StagedFile]:
    checksums = binaries.require_checksums(ctx, install)
    return [StagedFile(name=name, path=None, sha256=sha256) for name, sha256 in checksums.items()]


async def _with_etcdutl(
    ctx: Context, install: HostComponent, files: list[StagedFile]
) -> list[StagedFile]:
    """Return the files to place on a host for an etcd container image, with a locally fetched
    etcdutl binary added. The list is unchanged if the host already has all the files.

    Some etcd images do not include etcdutl (see `engine.checksums`).
    """
    if all(f.name != "etcdutl" for f in files) or await binaries.is_staged(ctx, install):
        return files
    host = ctx.state.host(install.host)
    try:
        artifact = await ctx.ports.artifacts.fetch(
            "etcd", install.version, architecture=host.architecture if host else ""
        )
    except ArtifactError:
        return files  # The image may include it. If not, staging reports the missing file.
    copies = {f.sha256: f.path for f in artifact.files if f.name == "etcdutl"}
    return [replace(f, path=copies.get(f.sha256)) for f in files]


async def _fetch_files(ctx: Context, install: HostComponent) -> list[StagedFile]:
    """Fetch the binaries of a component version. Raises `StepFailed` if they do not match the
    checksums in the upgrade plan."""
    expected = binaries.require_checksums(ctx, install)
    host = ctx.state.host(install.host)
    version, architecture = Version.parse(install.version), host.architecture if host else ""
    artifact = await ctx.fetches[install.component, install.version, architecture].call(
        lambda _: ctx.ports.artifacts.fetch(install.component, version, architecture=architecture)
    )
    if not contains_files({f.name: f.sha256 for f in artifact.files}, expected):
        raise StepFailed(
            f"{install.component} {install.version} on {install.host} does not match the plan, and "
            f"the artifact source ({artifact.source}) has different files for that version. "
            "Create a new plan."
        )
    return [
        StagedFile(name=f.name, path=f.path, sha256=f.sha256, download=f.download, size=f.size)
        for f in artifact.files
        if f.name in expected
    ]


async def ensure_staged(ctx: Context, install: HostComponent) -> None:
    """Upload a component version's binaries to the host again if they are missing or have been
    modified."""
    if not await binaries.is_staged(ctx, install):
        # Other delivery methods may not have been staged before.
        if ctx.ports.runtime.delivery(install.component) == "files":
            ctx.waiting(
                f"{install.component} {install.version} on {install.host} is missing or was "
                "modified. Staging it again."
            )
        action = StageBinaries(
            host=install.host, component=install.component, version=install.version
        )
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
