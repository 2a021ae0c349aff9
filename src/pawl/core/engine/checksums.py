"""Collect the checksums of the binaries that a plan installs or may roll back to."""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterator

import msgspec

from pawl.core.engine.concurrent import gather
from pawl.core.engine.dependencies import with_dependencies
from pawl.core.engine.package_trust import with_host_verification
from pawl.core.model.actions import (
    BackupEtcd,
    NodeAction,
    UpgradeControlPlaneNode,
    UpgradeEtcdMember,
    UpgradeNode,
)
from pawl.core.model.binaries import Binaries, HostComponent, approved_checksums
from pawl.core.model.errors import ArtifactError, ArtifactUnavailable, Unreachable
from pawl.core.model.facts import stacked
from pawl.core.model.facts.cluster import ClusterState, FileChecksums, Host
from pawl.core.model.packages import package_files
from pawl.core.model.plan import Plan
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifacts, ProgressCallback, ignore_progress
from pawl.core.ports.hosts import Runtime
from pawl.core.rules.etcd import snapshot_tools


async def collect_checksums(
    plan: Plan,
    state: ClusterState,
    artifacts: Artifacts,
    runtime: Runtime,
    report: ProgressCallback = ignore_progress,
) -> tuple[ClusterState, tuple[Binaries, ...]]:
    """Collect the checksums of the binaries that `plan` needs, so that they can be pinned in it.

    Returns:
        The cluster state with the checksums of the running binaries added, and the plan's
            checksums.

    Raises:
        ArtifactError: A release is not available.
        Unreachable: A host does not respond.
    """
    hosts = {h.name: h for h in state.hosts}
    installs = {install for step in plan.steps for install in step.action.installs(state)}
    downgrades = {p for p in installs if p.host in hosts and _is_staged_downgrade(p, hosts[p.host])}
    present = downgrades | set(_current_releases(plan, state, installs))
    packaged = {p for p in present if runtime.delivery(p.component) == "packages"}
    new = (installs - downgrades) | packaged
    rows = await _release_checksums(
        artifacts, runtime, new, state, report, packaged - (installs - downgrades)
    )
    found = await _host_checksums(
        runtime.checksums, [p for p in present if not any(r.is_for(p) for r in rows)]
    )
    if runtime.delivery("etcd") == "image":
        found = [await _with_etcdutl(row, artifacts, runtime, state, report) for row in found]
    rows += found
    for install in sorted(present, key=str):
        _require_rollback_checksums(install, rows, hosts[install.host], runtime)
    # A stored plan that is being verified can have steps for workers that are now unreachable.
    lost = {h.name for h in state.hosts if h.roles == ("worker",) and not h.reachable}
    changed = {(p.host, p.component) for p in installs if p.host in hosts and p.host not in lost}
    return await _with_running_checksums(state, runtime, changed), tuple(rows)


def _require_rollback_checksums(
    install: HostComponent, rows: list[Binaries], host: Host, runtime: Runtime
) -> None:
    """Raise `Unreachable` if the binaries of a static pod could not be hashed.

    This happens when the pod's container is restarting. Without the checksums, the run could not
    verify a rollback and would stop at that component.
    """
    installed = host.component(install.component)
    should_run = installed.selected_version == install.version and installed.state in (
        "up",
        "starting",
    )
    if (
        should_run
        and runtime.delivery(install.component) == "image"
        and not approved_checksums(rows, install)
    ):
        raise Unreachable(
            f"cannot read the binaries of {install.component} {install.version} on {install.host}, "
            "which a rollback needs: the container is not running, or has no binaries in "
            "/usr/local/bin. Check `crictl ps -a` on that host, then plan again."
        )


async def with_rollback_checksums(
    plan: Plan,
    state: ClusterState,
    artifacts: Artifacts,
    runtime: Runtime,
    report: ProgressCallback,
) -> Plan:
    """Return the rollback plan with checksums added for the binaries that it needs and that the
    original upgrade plan did not cover.

    The checksums come from the files on the host or, failing that, from the artifact source.
    Checksums that were approved with the original plan are kept. Raises the same errors as
    `collect_checksums`.
    """
    installed = {install for step in plan.steps for install in step.action.installs(state)}
    needed = (*installed, *_current_releases(plan, state, installed))
    installs = {install for install in needed if not approved_checksums(plan.binaries, install)}
    hosts = {h.name: h for h in state.hosts}
    on_host = [
        p for p in installs if p.host in hosts and p.version in _versions_on_host(p, hosts[p.host])
    ]
    rows = await _host_checksums(runtime.checksums, on_host)
    known = {(r.component, r.version) for r in rows}
    others = {p for p in installs if (p.component, p.version) not in known}
    rows += await _release_checksums(artifacts, runtime, others, state, report)
    return msgspec.structs.replace(plan, binaries=(*plan.binaries, *rows))


def _versions_on_host(install: HostComponent, host: Host) -> set[str]:
    """Return the versions of a component that are on the host, either staged for installation or
    configured to run."""
    return {
        *host.component(install.component).staged,
        host.component(install.component).selected_version,
    }


async def _release_checksums(
    artifacts: Artifacts,
    runtime: Runtime,
    installs: Collection[HostComponent],
    state: ClusterState,
    report: ProgressCallback = ignore_progress,
    on_hosts: Collection[HostComponent] = (),
) -> list[Binaries]:
    """Return the checksums of the binaries in component releases, as the artifact source provides
    them for each host's CPU architecture.

    Args:
        on_hosts: The places that may use the host's own files if no source has the release.

    Raises:
        ArtifactError: The hosts have different architectures, and one host's is unknown.
    """
    by_name = {h.name: h.architecture for h in state.hosts if h.architecture}
    host_architectures = {p.host: by_name.get(p.host, "") for p in installs}
    architectures = sorted(set(host_architectures.values()) - {""}) or [""]
    is_mixed = len(architectures) > 1
    hosts: dict[tuple[str, str, str], set[str]] = defaultdict(set)
    for install in installs:
        architecture = host_architectures[install.host] if is_mixed else architectures[0]
        if is_mixed and not architecture:
            raise ArtifactError(
                f"the hosts have different CPU architectures ({', '.join(architectures)}), and the "
                f"architecture of {install.host} is unknown. Create one plan per architecture with "
                "--only and --pool."
            )
        hosts[install.component, install.version, architecture].add(install.host)
    rows = []
    for (component, version, architecture), names in sorted(hosts.items()):
        try:
            artifact = await artifacts.fetch(
                component, version, architecture=architecture, progress=report
            )
        except ArtifactError as error:
            error.component, error.version = component, version
            needed = [HostComponent(host=n, component=component, version=version) for n in names]
            if not isinstance(error, ArtifactUnavailable) or any(p not in on_hosts for p in needed):
                raise
            saved = await _withdrawn_checksums(runtime, needed)
            if {host for row in saved for host in row.hosts} != names:
                raise
            rows += saved
            continue
        required = [f for f in artifact.files if not (f.package and f.package.optional)]
        row = Binaries(
            component=component,
            version=version,
            files={f.name: f.sha256 for f in required},
            verified_by=artifact.verified_by,
            package_bytes=sum(f.size for f in required if f.package) or msgspec.UNSET,
            hosts=tuple(sorted(names)) if is_mixed else (),
            architecture=architecture if is_mixed else msgspec.UNSET,
        )
        complete = await with_dependencies(row, artifact, names, state, runtime)
        rows += await with_host_verification(complete, artifact, names, state, runtime, report)
    return rows


async def _withdrawn_checksums(runtime: Runtime, installs: list[HostComponent]) -> list[Binaries]:
    """Return the rollback files for packages that no source provides: the files that an earlier run
    staged on each host, or else the installed binaries."""

    async def read(*install: str) -> FileChecksums:
        return await runtime.checksums(*install) or await runtime.packaged_checksums(*install)

    return [
        row if package_files(row.files) else msgspec.structs.replace(row, withdrawn=True)
        for row in await _host_checksums(read, installs)
    ]


async def _with_etcdutl(
    row: Binaries,
    artifacts: Artifacts,
    runtime: Runtime,
    state: ClusterState,
    report: ProgressCallback,
) -> Binaries:
    """Add the checksum of etcdutl from the matching etcd release to the checksums of an etcd
    container image that has no tool for restoring snapshots.

    Kubernetes' images up to etcd 3.6.5 have no etcdutl. Before 3.6, their etcdctl is sufficient.
    """
    if row.component != "etcd" or row.files.keys() & snapshot_tools(Version.parse(row.version)):
        return row
    installs = [
        HostComponent(host=host, component="etcd", version=row.version) for host in row.hosts
    ]
    released = await _release_checksums(artifacts, runtime, installs, state, report)
    etcdutl = {n: sha256 for r in released for n, sha256 in r.files.items() if n == "etcdutl"}
    return msgspec.structs.replace(row, files={**row.files, **etcdutl})


def _is_staged_downgrade(install: HostComponent, host: Host) -> bool:
    """Return whether a component's version is older than the one that the host is configured to
    run, and its binaries are still staged on the host."""
    installed = host.component(install.component)
    is_staged = install.version in installed.staged
    return (
        is_staged
        and bool(installed.selected_version)
        and Version.parse(install.version) < Version.parse(installed.selected_version)
    )


def _current_releases(
    plan: Plan, state: ClusterState, installs: Collection[HostComponent]
) -> Iterator[HostComponent]:
    """Return the currently installed versions of the components that the plan stops or uses, with
    their hosts.

    A process that resumes an interrupted run may have to restart any of them.
    All etcd members are included if the plan takes a snapshot,
    because any member may verify it.
    """
    if plan.is_repair:  # Only a kubelet's package overwrites the version that failed.
        installs = [each for each in installs if each.component == "kubelet"]
    components = {(p.host, p.component) for p in installs} | _pods_stopped_with_kubelets(
        plan, state
    )
    upgraded_members = {
        s.action.host for s in plan.steps if isinstance(s.action, UpgradeEtcdMember)
    }
    components |= {
        (m.host, "kube-apiserver")
        for m in state.members
        if m.host in upgraded_members and stacked.is_only_etcd_endpoint(m.host, state)
    }
    for action in (s.action for s in plan.steps):
        if isinstance(action, UpgradeControlPlaneNode):
            components |= {(action.host, c) for c in action.restarts}
    if any(isinstance(s.action, BackupEtcd) for s in plan.steps):
        # The container of a crashing member cannot be hashed.
        components |= {(m.host, "etcd") for m in state.members if m.healthy or not plan.is_repair}
    return _running_releases(state, components)


def _pods_stopped_with_kubelets(plan: Plan, state: ClusterState) -> set[tuple[str, str]]:
    """Return (host, component) for each control plane component that a node step stops."""
    actions = (s.action for s in plan.steps if isinstance(s.action, NodeAction))
    stopped = {(a.on(state), name) for a in actions for name in a.maintenance.components}
    upgrades = (s.action for s in plan.steps if isinstance(s.action, UpgradeNode))
    return stopped | {(a.on(state), pod) for a in upgrades for pod in a.pods_to_stop_first(state)}


def _running_releases(
    state: ClusterState, components: Collection[tuple[str, str]]
) -> Iterator[HostComponent]:
    """Yield, for each (host, component) pair, the version that is running and the version that is
    configured to run."""
    for host in state.hosts:
        for installed in host.installed if host.ssh else ():
            if (host.name, installed.component) in components:
                for version in {installed.selected_version, installed.running_version} - {""}:
                    yield HostComponent(
                        host=host.name, component=installed.component, version=version
                    )


async def _host_checksums(
    read: Callable[[str, str, str], Awaitable[FileChecksums]], installs: Collection[HostComponent]
) -> list[Binaries]:
    """Hash the binaries on the hosts. Hosts with identical files share one entry."""

    async def read_checksums(install: HostComponent) -> FileChecksums:
        return await read(install.host, install.component, install.version)

    hosts_by_content: dict[tuple[str, str, tuple[tuple[str, str], ...]], list[str]] = defaultdict(
        list
    )
    for install, files in zip(installs, await gather(read_checksums, installs), strict=True):
        if files:
            hosts_by_content[
                install.component, install.version, tuple(sorted(files.items()))
            ].append(install.host)
    return [
        Binaries(component=c, version=v, files=dict(found), hosts=tuple(sorted(names)))
        for (c, v, found), names in sorted(hosts_by_content.items())
    ]


async def _with_running_checksums(
    state: ClusterState, runtime: Runtime, components: Collection[tuple[str, str]]
) -> ClusterState:
    async def running_checksum(where: tuple[str, str]) -> str:
        return await runtime.running_checksum(*where)

    keys = sorted(components)
    checksums = dict(zip(keys, await gather(running_checksum, keys), strict=True))

    def with_checksums(host: Host) -> Host:
        return msgspec.structs.replace(
            host,
            installed=tuple(
                msgspec.structs.replace(
                    i, binary_sha256=checksums.get((host.name, i.component), "")
                )
                for i in host.installed
            ),
        )

    return msgspec.structs.replace(state, hosts=tuple(with_checksums(h) for h in state.hosts))
