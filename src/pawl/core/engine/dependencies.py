"""Add the package dependencies that each host needs to the checksums of a release."""

from collections import defaultdict
from collections.abc import Collection

from msgspec import UNSET
from msgspec.structs import replace

from pawl.core.engine.concurrent import gather
from pawl.core.model.binaries import Binaries
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.packages import required_names, resolve
from pawl.core.ports.artifacts import Artifact
from pawl.core.ports.hosts import Runtime


async def with_dependencies(
    row: Binaries, artifact: Artifact, names: Collection[str], state: ClusterState, runtime: Runtime
) -> list[Binaries]:
    """Return one copy of `row` for each group of the named hosts that needs the same dependencies.

    Unreachable hosts join the largest group. Raises `Unreachable` if another host does not respond.
    """
    packages = {f.name: f.package for f in artifact.files if f.package}
    required = set(required_names(packages.values()))
    hosts = {h.name: h for h in state.hosts if h.name in names and h.reachable}
    if not required or not hosts:
        return [row]
    package_format = min(packages).rpartition(".")[2]
    installed = await gather(lambda h: runtime.capabilities(h, package_format, required), hosts)
    groups = defaultdict(list)
    for host, capabilities in zip(hosts, installed, strict=True):
        groups[resolve(packages, capabilities)].append(host)
    max(groups.values(), key=len).extend(name for name in names if name not in hosts)
    rows = []
    for (selected, missing), members in groups.items():
        files = row.files | {name: artifact.file(name).sha256 for name in sorted(selected)}
        own = replace(row, files=files, missing_dependencies=missing or UNSET)
        if len(groups) > 1:
            architecture = hosts[members[0]].architecture
            own = replace(own, hosts=tuple(sorted(members)), architecture=architecture)
        rows.append(own)
    return rows
