"""Check whether the target API server can read the versions in which objects are stored in etcd.

The API server converts objects on read, so an object keeps its old storage version until it is
written again. A version can stay readable for years after it is no longer served
(extensions/v1beta1 Ingress is still readable in 1.37), until it is removed from the scheme. From
then on, a single such object makes listing the whole resource fail. Emulating an older version does
not help, because the scheme is compiled into the binary.

The release data records which versions each Kubernetes minor version can read (`Api.unreadable`).
The storage version must be read from etcd, because neither the object nor its managedFields reveal
it.
"""

from collections.abc import Collection, Iterator

import msgspec

from pawl.check.lint.finding import LintFinding
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import UnreadableObjects
from pawl.core.model.findings import Severity
from pawl.core.release_data.rows import Api, minor_sort_key
from pawl.core.release_data.store import ReleaseData


class AtRiskResource(msgspec.Struct, frozen=True, kw_only=True):
    """A resource whose objects may be stored in etcd in a version that the target cannot read.

    `versions` maps each such apiVersion to the first minor version that cannot read it.
    """

    group: str
    resource: str
    kind: str
    versions: dict[str, str]

    @property
    def name(self) -> str:
        return f"{self.resource}.{self.group}" if self.group else self.resource


def at_risk_resources(
    release_data: ReleaseData, target: str, served: Collection[tuple[str, str]]
) -> tuple[AtRiskResource, ...]:
    """Return the resources whose storage versions must be checked before upgrading to `target`.

    Resources that neither the cluster nor the target serves are skipped, because their stored
    objects are never read.

    Args:
        served: The (group, resource) pairs that the cluster currently serves.
    """
    target_key = minor_sort_key(target)
    by_resource: dict[tuple[str, str], list[Api]] = {}
    for row in release_data.apis:
        if row.what == "object":
            by_resource.setdefault((row.group, row.resource), []).append(row)
    resources = []
    for (group, resource), rows in sorted(by_resource.items()):
        unreadable = {
            r.api_version: r.unreadable for r in rows if minor_sort_key(r.unreadable) <= target_key
        }
        remaining = [r for r in rows if not r.removed or minor_sort_key(r.removed) > target_key]
        is_read = (group, resource) in served or any(r.default_served for r in remaining)
        if unreadable and remaining and is_read:
            resources.append(
                AtRiskResource(
                    group=group, resource=resource, kind=rows[0].kind, versions=unreadable
                )
            )
    return tuple(resources)


def findings(fact: UnreadableObjects, verdicts: ApiVerdicts) -> Iterator[LintFinding]:
    """Yield a blocking finding for objects that etcd stores in an API version that the target
    Kubernetes release cannot read."""
    row = verdicts.checker.release_data.by_api[fact.api_version, fact.kind]
    name = f"{fact.resource}.{row.group}" if row.group else fact.resource
    subject = "1 object is" if fact.count == 1 else f"{fact.count} objects are"
    already = (
        " (this cluster is already affected)"
        if verdicts.is_already_effective(row.unreadable)
        else ""
    )
    yield LintFinding(
        code="stored-unreadable",
        severity=Severity.BLOCKER,
        path=f"etcd/{name}",
        line=0,
        api_version=fact.api_version,
        kind=fact.kind,
        message=f"{subject} stored in etcd as {fact.api_version}, which API servers "
        f"{row.unreadable} and later cannot read{already}: listing {fact.resource} fails",
        minor=row.unreadable,
        grade="proven",
        evidence=(f"examples: {', '.join(fact.examples)}",),
    )
