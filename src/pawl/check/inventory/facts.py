"""The inventory's input: workloads, RBAC, Helm releases, CRDs, API calls and binaries.

These facts never contain secrets. They include the chart metadata of a Helm release but not its
values, and only those labels and annotations that identify an object's owner.
"""

import msgspec
from msgspec import field

from pawl.core.formats.go_build_info import Binary
from pawl.core.model.facts.cluster import Unread


class Fact(msgspec.Struct, frozen=True, kw_only=True):
    pass


class Named(Fact, frozen=True, kw_only=True):
    """An object with a namespace and a name. `namespace` is "" for cluster-scoped objects."""

    namespace: str
    name: str

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.name}"


class Container(Fact, frozen=True, kw_only=True):
    name: str
    image: str


class WorkloadFact(Fact, frozen=True, kw_only=True):
    """A workload: a pod controller or a standalone pod.

    Attributes:
        token: Whether its pods get a service account token, or None if the service account's
            setting applies.
        release: The Helm release from its annotations, as "namespace/name".
        chart: The value of its `helm.sh/chart` label.
        pods: The (UID, node) of each of its running pods.
    """

    kind: str
    namespace: str
    name: str
    service_account: str = "default"
    token: bool | None = None
    containers: tuple[Container, ...] = ()
    owner: str = ""
    release: str = ""
    chart: str = ""
    app: str = ""
    version_label: str = ""
    pods: tuple[tuple[str, str], ...] = ()

    @property
    def ref(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"


class ServiceAccountFact(Named, frozen=True, kw_only=True):
    token: bool | None = None


class Rule(Fact, frozen=True, kw_only=True):
    """An RBAC PolicyRule, as returned by the Kubernetes API."""

    verbs: tuple[str, ...] = ()
    groups: tuple[str, ...] = field(name="apiGroups", default=())
    resources: tuple[str, ...] = ()
    names: tuple[str, ...] = field(name="resourceNames", default=())
    urls: tuple[str, ...] = field(name="nonResourceURLs", default=())


class Role(Named, frozen=True, kw_only=True):
    """A Role, or a ClusterRole if `namespace` is "".

    `aggregates` contains the label selectors of an aggregated ClusterRole. Each selector adds the
    rules of the matching ClusterRoles, which the controller manager also copies into `rules`.
    """

    rules: tuple[Rule, ...] = ()
    labels: dict[str, str] = {}
    aggregates: tuple[dict[str, str], ...] = ()


class Subject(Fact, frozen=True, kw_only=True):
    kind: str
    name: str
    namespace: str = ""


class Binding(Named, frozen=True, kw_only=True):
    """A RoleBinding, or a ClusterRoleBinding if `namespace` is "".

    `default` marks the API server's built-in bindings (label
    kubernetes.io/bootstrapping=rbac-defaults), which are not specific to any workload.
    """

    role_kind: str
    role: str
    subjects: tuple[Subject, ...] = ()
    default: bool = False


class Release(Named, frozen=True, kw_only=True):
    """The latest revision of a Helm release. `crds` lists the CRDs in the chart's `crds/`."""

    chart: str
    version: str
    app_version: str = ""
    kube_version: str = ""
    crds: tuple[str, ...] = ()


class Crd(Fact, frozen=True, kw_only=True):
    """A CustomResourceDefinition with its field managers and Helm release ("namespace/name")."""

    name: str
    managers: tuple[str, ...] = ()
    release: str = ""
    app: str = ""


class Call(Fact, frozen=True, kw_only=True):
    """A summary of the audit log entries for one user and user agent.

    Attributes:
        last: The time of the latest request, in RFC 3339 format.
        deprecated: The deprecated APIs that were called, as pairs of group/version/resource and the
            minor version that removes the API.
    """

    user: str
    agent: str
    count: int
    last: str = ""
    deprecated: tuple[tuple[str, str], ...] = ()


class CorefileText(Named, frozen=True, kw_only=True):
    text: str


class InventoryFacts(Fact, frozen=True, kw_only=True):
    """All data that the inventory reads from a cluster.

    `server` is the version of the oldest API server, or "" if it could not be read.
    """

    server: str = ""
    workloads: tuple[WorkloadFact, ...] = ()
    accounts: tuple[ServiceAccountFact, ...] = ()
    roles: tuple[Role, ...] = ()
    bindings: tuple[Binding, ...] = ()
    namespace_owners: dict[str, str] = {}
    releases: tuple[Release, ...] = ()
    crds: tuple[Crd, ...] = ()
    calls: tuple[Call, ...] = ()
    calls_read: bool = False
    requested: tuple[tuple[str, str], ...] = ()
    """Deprecated APIs that any client has requested, with the minor version that removes them.

    An API has the form "autoscaling/v2beta2/horizontalpodautoscalers".
    """
    binaries: tuple[Binary, ...] = ()
    corefiles: tuple[CorefileText, ...] = ()
    unread: tuple[Unread, ...] = ()
