"""The facts that a scan reads from a live cluster, with one struct per type of evidence.

Timestamps are RFC 3339 strings in UTC, as returned by the API, or "" if unknown. `where` is the
location shown in a finding: "live/NAMESPACE/KIND/NAME", "helm/NAMESPACE/RELEASE" or
"hosts/HOST/FILE".
"""

import msgspec

from pawl.check.lint.finding import LintFinding
from pawl.core.model.kube.api_objects import HookRulePart


class ScanFact(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Base class for all facts that a scan reads from a cluster."""


class RunningVersion(ScanFact, frozen=True, kw_only=True):
    """The cluster's current minor version, such as "1.36", or the emulated version if set."""

    minor: str


class ServedResource(ScanFact, frozen=True, kw_only=True):
    """A resource and API version that the cluster serves, according to API discovery.

    `preferred` marks the version that discovery-based clients use even if it is deprecated.
    Examples are the garbage collector, the namespace controller and backup tools.
    """

    api_version: str
    kind: str
    resource: str
    preferred: bool = False


class ManagedFieldsEntry(msgspec.Struct, frozen=True, kw_only=True):
    """An entry in an object's managedFields. `applied` is true if the entry's field manager owns
    the last-applied-configuration annotation."""

    manager: str
    operation: str
    api_version: str
    time: str = ""
    subresource: str = ""
    applied: bool = False


class AppliedManifest(msgspec.Struct, frozen=True, kw_only=True):
    """An annotation that contains an object's last applied manifest. `text` is the JSON value."""

    annotation: str
    text: str


class ScannedObject(ScanFact, frozen=True, kw_only=True):
    """The metadata of a live object that reveals which API versions its clients use.

    Attributes:
        source: The tool that manages the object, such as "Helm release a/b", if its labels or
            annotations identify one.
        deleting: The object's deletionTimestamp.
    """

    api_version: str
    kind: str
    namespace: str
    name: str
    owner: str = ""
    source: str = ""
    applied: tuple[AppliedManifest, ...] = ()
    writes: tuple[ManagedFieldsEntry, ...] = ()
    deleting: str = ""
    finalizers: tuple[str, ...] = ()


class DeprecatedApiMetric(ScanFact, frozen=True, kw_only=True):
    """An `apiserver_requested_deprecated_apis` series: an API called since the server started."""

    host: str
    api_version: str
    resource: str
    removed: str = ""


class AuditLogFile(ScanFact, frozen=True, kw_only=True):
    """An audit log file that was read, with the timestamp of its first record."""

    host: str
    file: str
    first: str = ""


class ClientCalls(ScanFact, frozen=True, kw_only=True):
    """One client's requests to one API, aggregated from one host's audit log.

    `deprecated` and `removed` come from the API server's audit annotations. `removed` is the
    release that removes the API, or "" if none is scheduled.
    """

    host: str
    user: str
    agent: str
    api_version: str
    resource: str
    verbs: tuple[str, ...] = ()
    namespaces: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    count: int = 1
    last: str = ""
    removed: str = ""
    deprecated: bool = False


class ScannedHelmRelease(ScanFact, frozen=True, kw_only=True):
    """A Helm 3 revision that `helm upgrade` would start from, with its lint findings.

    `findings` covers the manifest and `hooks` covers the hooks. `storage` is "Secret" or
    "ConfigMap".
    """

    namespace: str
    name: str
    revision: int
    status: str
    storage: str
    chart: str = ""
    chart_version: str = ""
    updated: str = ""
    findings: tuple[LintFinding, ...] = ()
    hooks: tuple[LintFinding, ...] = ()


class Backend(msgspec.Struct, frozen=True, kw_only=True):
    """A Service that the API server calls. `ready` is its number of ready endpoints."""

    service: str
    exists: bool = True
    ready: int = 0


class DefinitionVersion(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    served: bool = True
    storage: bool = False
    deprecated: bool = False


class CrdFact(ScanFact, frozen=True, kw_only=True):
    """A CustomResourceDefinition.

    `ca_expires` is the expiry of its conversion webhook's CA bundle, in seconds since the epoch.
    """

    name: str
    kind: str
    versions: tuple[DefinitionVersion, ...] = ()
    stored: tuple[str, ...] = ()
    webhook: str = ""
    backend: Backend | None = None
    ca_expires: float | None = None
    owner: str = ""


class ApiServiceFact(ScanFact, frozen=True, kw_only=True):
    """An aggregated API. `available` and `why` come from the APIService's Available condition."""

    name: str
    service: str
    available: bool
    why: str = ""
    ca_expires: float | None = None


class AdmissionWebhookFact(ScanFact, frozen=True, kw_only=True):
    """One webhook in a validating or mutating admission webhook configuration."""

    kind: str
    configuration: str
    name: str
    rules: tuple[HookRulePart, ...] = ()
    fails_closed: bool = True
    ca_expires: float | None = None
    owner: str = ""


class StoredObjectCount(ScanFact, frozen=True, kw_only=True):
    """The number of objects of a resource that are stored in etcd, from API server metrics."""

    resource: str
    group: str
    count: int


class UnreadableObjects(ScanFact, frozen=True, kw_only=True):
    """Objects that are stored in etcd in a version that the target release cannot read.

    `examples` lists some of them as "NAMESPACE/NAME".
    """

    resource: str
    kind: str
    api_version: str
    count: int
    examples: tuple[str, ...] = ()


class LintedObjects(ScanFact, frozen=True, kw_only=True):
    """Lint findings for objects that were read in full, such as PersistentVolumes."""

    findings: tuple[LintFinding, ...]


class ScannedCount(ScanFact, frozen=True, kw_only=True):
    """The number of scanned items of one type, for the summary line of the report."""

    what: str
    objects: int


class UnavailableSource(ScanFact, frozen=True, kw_only=True):
    """A data source that could not be read, which makes the scan report incomplete."""

    where: str
    why: str


class ScanNote(ScanFact, frozen=True, kw_only=True):
    """An informational message about the scan that does not affect the exit code."""

    text: str
