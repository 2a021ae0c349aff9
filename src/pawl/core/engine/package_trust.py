"""Verify packages on the hosts, if pawl.yaml has no signing key for them."""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from pawl.core.model.binaries import Binaries
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.packages import package_files
from pawl.core.ports.artifacts import Artifact, ArtifactProgress, ProgressCallback
from pawl.core.ports.hosts import Runtime

MAX_HOSTS = 3
"""The number of hosts that are tried, so that the cost does not grow with the cluster."""


async def with_host_verification(
    rows: Sequence[Binaries],
    artifact: Artifact,
    names: Collection[str],
    state: ClusterState,
    runtime: Runtime,
    report: ProgressCallback,
) -> list[Binaries]:
    """Return the rows of one release, with an empty `verified_by` unless a signature is trusted.

    All of the named hosts get the same files, so the verification by one of them is sufficient.
    """
    if not artifact.needs_host_key:
        return list(rows)
    error = await _signature_error(rows, artifact, names, state, runtime)
    if error:
        text = f"warning: cannot verify the packages of {artifact.component} {artifact.version}"
        report(ArtifactProgress(text=f"{text}: {error}"))
    _, is_custom, note = artifact.verified_by.partition(" (")
    verified_by = "" if error else f"a key that the hosts' package manager trusts{is_custom}{note}"
    return [replace(row, verified_by=verified_by) for row in rows]


async def _signature_error(
    rows: Sequence[Binaries],
    artifact: Artifact,
    names: Collection[str],
    state: ClusterState,
    runtime: Runtime,
) -> str | None:
    files = package_files({name for row in rows for name in row.files})
    if artifact.signed_index is None and not all(name.endswith(".rpm") for name in files):
        return "no signed repository index lists them"
    hosts = [host for host in state.hosts if host.name in names]
    # A worker must not decide what runs as root on the control plane.
    hosts = [host for host in hosts if host.roles != ("worker",)] or hosts
    paths, errors = [artifact.file(name).path for name in files], []
    for host in [host for host in hosts if host.reachable][:MAX_HOSTS]:
        try:
            error = await runtime.signature_error(host.name, paths, artifact.signed_index)
        except Unreachable as unreachable:
            error = str(unreachable)
        if error is None:
            return None
        errors.append(f"on {host.name}: {error}")
    return errors[0] if errors else "no host is reachable"
