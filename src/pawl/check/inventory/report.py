"""The inventory report: one row per workload that calls, or may call, the Kubernetes API."""

from typing import Literal

import msgspec

from pawl.check.inventory.compat import Hop
from pawl.check.inventory.facts import Call
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.findings import Finding, Severity, Subject

DetectionSource = Literal["rbac", "audit", "add-on"]


class Client(msgspec.Struct, frozen=True, kw_only=True):
    """A workload that is a Kubernetes API client or a known add-on.

    Attributes:
        detected_by: The evidence for listing the workload.
        version: The version from its first image, the chart's appVersion or its version label, in
            that order of preference.
        chart: Its Helm chart, as "name version".
        access: A summary of its RBAC permissions.
        bindings: The role bindings that grant those permissions.
        token: Whether its pods get a service account token. None means unset, which defaults to
            true.
        client_go: The client-go version in its binary, or "" if the binary was not inspected.
        client_minor: The Kubernetes minor version that corresponds to `client_go`.
        crds: The CRDs that it owns.
    """

    kind: str
    namespace: str
    name: str
    service_account: str
    detected_by: tuple[DetectionSource, ...] = ()
    owner: str = ""
    owner_source: str = ""
    images: tuple[str, ...] = ()
    version: str = ""
    release: str = ""
    chart: str = ""
    kube_version: str = ""
    addon: str = ""
    access: str = ""
    bindings: tuple[str, ...] = ()
    token: bool | None = None
    go: str = ""
    client_go: str = ""
    client_minor: str = ""
    crds: tuple[str, ...] = ()
    callers: tuple[Call, ...] = ()
    hops: tuple[Hop, ...] = ()
    notes: tuple[str, ...] = ()

    @property
    def workload(self) -> str:
        """The workload's name in the format of `add_ons` in pawl.yaml."""
        return f"{self.namespace}/{self.kind}/{self.name}"

    @property
    def ref(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"

    @property
    def about(self) -> Subject:
        return Subject(self.kind, self.name, self.namespace)


class Inventory(msgspec.Struct, frozen=True, kw_only=True):
    """The inventory of a cluster's API clients and add-ons, with findings for an upgrade.

    Attributes:
        path: The minor versions of the upgrade, starting with the current one.
        external_callers: Callers that are not workloads in the cluster, such as users, CI jobs and
            kubelets.
        unowned_crds: CRDs that could not be attributed to a workload.
    """

    schema: int = 1
    server: str
    path: tuple[str, ...]
    as_of: str
    clients: tuple[Client, ...] = ()
    external_callers: tuple[Call, ...] = ()
    unowned_crds: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()
    questions: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    unread: tuple[Unread, ...] = ()

    @property
    def exit_code(self) -> int:
        """The command's exit code: 2 if there are blockers, else 3 if a source could not be read,
        else 1 if there are warnings, else 0."""
        found = {f.effective_severity for f in self.findings}
        if Severity.BLOCKER in found:
            return 2
        if self.unread:
            return 3
        return 1 if Severity.WARNING in found else 0
