"""Reads the objects that a rollback to the previous minor version can affect."""

from collections.abc import Sequence

from pawl.check.ports.scan import ObjectSource
from pawl.check.rollback.objects import ObjectCheck, undecodable_objects
from pawl.check.rollback.versions import Downgrade
from pawl.check.scan.facts import UnavailableSource, UnreadableObjects
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.version import Version
from pawl.core.ports.inuse import HostConfigSnapshot
from pawl.core.release_data.store import ReleaseData


def find_downgrade(
    data: ReleaseData, state: ClusterState, readings: Sequence[HostConfigSnapshot], old: Version
) -> tuple[str, Version, Downgrade]:
    """Return the host and version of the API server to query, and its downgrade to `old`."""
    # An API server that emulates the old version already hides the new APIs.
    server = max(
        state.api_servers,
        key=lambda a: (a.ready, effective_api_server_minor(a, state) or old.minor_line),
    )
    new = max(Version.parse(server.version or str(old)), Version(old.major, old.minor + 1, 0))
    uses = (r.use for r in readings if r.use.host == server.host)
    flags = [flag.flag for use in uses for flag in use.of("kube-apiserver")]
    return server.host, new, Downgrade(data, str(new.minor_line), str(old.minor_line), flags)


async def check_objects(source: ObjectSource, check: ObjectCheck) -> list[Finding]:
    """Read all objects that a rollback can affect, and return their findings."""
    found = []
    for versions in check.downgrade.affected_resources():
        try:
            async for api, item in source.objects(versions):
                check.add(versions, api, item)
        except PawlError as error:
            found.append(unread_source(f"resource {versions[0].resource}", str(error)))
    for fact in await source.storage_versions(list(check.at_risk.values())):
        if isinstance(fact, UnreadableObjects):
            found.append(undecodable_objects(fact, check.downgrade.old))
        elif isinstance(fact, UnavailableSource):
            found.append(unread_source(fact.where, fact.why))
    return [*found, *check.findings()]


def unread_source(source: str, why: str) -> Finding:
    """Return the finding for data that a readiness check needs and could not read."""
    remedy = "Fix the error, or check by hand that it needs nothing from the new version."
    return finding(Code.READINESS_UNREAD, source, f"could not be read: {why}", remedy)
