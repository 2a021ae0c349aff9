"""Build the list of API clients, with their owners, versions and CRDs, from cluster facts."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from pawl.check.inventory import compat, images, rbac
from pawl.check.inventory.facts import Call, InventoryFacts, Release, WorkloadFact
from pawl.check.inventory.report import Client, DetectionSource
from pawl.check.ownership import Ownership
from pawl.core.formats.go_build_info import Binary, client_go_minor
from pawl.core.release_data import add_on_matrix

HELM_MANAGERS = ("helm", "Helm")


NO_RELEASE = Release(namespace="", name="", chart="", version="")
NO_BINARY = Binary(workload="", path="", go="")


def clients(
    facts: InventoryFacts,
    ownership: Ownership,
    addons: Sequence[add_on_matrix.Addon],
    path: Sequence[str],
) -> tuple[Client, ...]:
    """Return the workloads that are API clients or known add-ons.

    A workload is a client if its service account has RBAC permissions or appears in an audit log.
    Permissions that are granted to all service accounts do not count.
    """
    known = _ClusterIndex(facts, ownership, addons, path)
    found = [client for w in facts.workloads if (client := known.client(w))]
    return tuple(sorted(found, key=lambda c: (c.namespace, c.kind, c.name)))


class _ClusterIndex:
    """The cluster data for the inventory of API clients, indexed for lookups by workload."""

    def __init__(
        self,
        facts: InventoryFacts,
        ownership: Ownership,
        addons: Sequence[add_on_matrix.Addon],
        path: Sequence[str],
    ) -> None:
        self._facts, self._ownership, self._addons, self._path = facts, ownership, addons, path
        self._access = rbac.resolve(facts)
        self._calls = _calls_by_account(facts.calls)
        self._binaries = {b.workload: b for b in facts.binaries if b.workload}
        self._releases = {r.key: r for r in facts.releases}
        self._crds = _crd_owners(facts)
        self._tokens = {(a.namespace, a.name): a.token for a in facts.accounts}

    def client(self, workload: WorkloadFact) -> Client | None:
        """Describe a workload as an API client, or return None if it does not appear to be one."""
        account = (workload.namespace, workload.service_account)
        calls, access = self._calls.get(account, ()), self._access
        parsed = [images.parse(c.image) for c in workload.containers]
        release = self._releases.get(workload.release, NO_RELEASE)
        binary = self._binaries.get(workload.ref, NO_BINARY)
        addon = compat.find(self._addons, parsed, release.chart)
        detected_by: list[DetectionSource] = []
        if access.by_account.get(account) or access.per_namespace.get(account[0]):
            detected_by.append("rbac")
        if calls:
            detected_by.append("audit")
        if addon and not detected_by:
            detected_by.append("add-on")
        if not detected_by:
            return None
        version = _version(workload, parsed, release, addon)
        token = self._tokens.get(account) if workload.token is None else workload.token
        notes = []
        if token is False and not calls:
            notes.append("its pods do not mount a service account token by default")
        if addon and addon.note and addon.rule != "independent":
            notes.append(addon.note)
        grants = access.grants(account)
        owner, owner_source = _owner(self._facts, self._ownership, workload)
        return Client(
            kind=workload.kind,
            namespace=workload.namespace,
            name=workload.name,
            service_account=workload.service_account,
            detected_by=tuple(detected_by),
            owner=owner,
            owner_source=owner_source,
            images=tuple(c.image for c in workload.containers),
            version=version,
            release=workload.release,
            chart=f"{release.chart} {release.version}".strip() or workload.chart,
            kube_version=release.kube_version,
            addon=addon.name if addon else "",
            access=rbac.summarize_grants(grants),
            bindings=tuple(dict.fromkeys(g.binding for g in grants)),
            token=token,
            go=binary.go,
            client_go=binary.client_go,
            client_minor=client_go_minor(binary.client_go),
            crds=self._crds.get(workload.ref, ()),
            callers=calls,
            hops=compat.evaluate_hops(addon, version, self._path) if addon else (),
            notes=tuple(notes),
        )


def external_callers(facts: InventoryFacts) -> tuple[Call, ...]:
    """Return the callers in audit logs that are not the service account of any workload."""
    accounts = {(w.namespace, w.service_account) for w in facts.workloads}
    return tuple(
        call
        for call in sorted(facts.calls, key=lambda c: (-c.count, c.user, c.agent))
        if _account(call.user) not in accounts
    )


def orphans(facts: InventoryFacts) -> tuple[str, ...]:
    """Return the names of the CRDs that could not be attributed to any workload."""
    owned = {name for names in _crd_owners(facts).values() for name in names}
    return tuple(sorted(c.name for c in facts.crds if c.name not in owned))


def _owner(facts: InventoryFacts, ownership: Ownership, workload: WorkloadFact) -> tuple[str, str]:
    if workload.owner:
        return workload.owner, "its annotation or label"
    if by_file := ownership.find_owner(workload.kind, workload.namespace, workload.name):
        return by_file, "the ownership file"
    if by_namespace := facts.namespace_owners.get(workload.namespace, ""):
        return by_namespace, f"namespace {workload.namespace}"
    return "", ""


def _version(
    workload: WorkloadFact,
    parsed: Sequence[images.Image],
    release: Release,
    addon: add_on_matrix.Addon | None,
) -> str:
    """Determine a workload's version from its images, its chart's appVersion or its label.

    The image that identifies the add-on takes precedence; otherwise the first image is used.
    """
    ordered = list(parsed)
    if addon:
        ordered.sort(key=lambda i: not any(i.has_suffix(end) for end in addon.images))
    if ordered and ordered[0].version:
        return ordered[0].version
    for text in (release.app_version, workload.version_label):
        if version := images.version_of(text):
            return version
    return next((i.version for i in ordered if i.version), "")


def _account(user: str) -> tuple[str, str] | None:
    if not user.startswith(rbac.PREFIX):
        return None
    namespace, _, name = user.removeprefix(rbac.PREFIX).partition(":")
    return namespace, name


def _calls_by_account(calls: Iterable[Call]) -> dict[tuple[str, str], tuple[Call, ...]]:
    found: dict[tuple[str, str], list[Call]] = defaultdict(list)
    for call in sorted(calls, key=lambda c: (-c.count, c.agent)):
        if account := _account(call.user):
            found[account].append(call)
    return {account: tuple(account_calls) for account, account_calls in found.items()}


def _crd_owners(facts: InventoryFacts) -> dict[str, tuple[str, ...]]:
    """Map each workload to the names of the CRDs that it owns.

    The owner of a CRD is the first of these that exists:
    - The Helm release that its annotation names, or whose chart includes it. Within a release, the
      controller is the only workload or the workload named after the release.
    - A workload with the same name as one of its field managers.
    - A workload with the same `app.kubernetes.io/name` label.
    """
    shipped: dict[str, str] = {}
    for release in facts.releases:
        for name in release.crds:
            shipped[name] = release.key
    by_release: dict[str, list[WorkloadFact]] = defaultdict(list)
    for workload in facts.workloads:
        if workload.release:
            by_release[workload.release].append(workload)
    owned: dict[str, list[str]] = defaultdict(list)
    for crd in facts.crds:
        release_ref = crd.release or shipped.get(crd.name, "")
        owners = _likely_controllers(by_release.get(release_ref, []), release_ref)
        if not owners:
            names = {m for m in crd.managers if m not in HELM_MANAGERS}
            owners = [w for w in facts.workloads if w.name in names]
        if not owners and crd.app:
            owners = [w for w in facts.workloads if w.app == crd.app][:1]
        for workload in owners:
            owned[workload.ref].append(crd.name)
    return {ref: tuple(sorted(names)) for ref, names in owned.items()}


def _likely_controllers(workloads: Sequence[WorkloadFact], release: str) -> list[WorkloadFact]:
    """Return the workloads of a Helm release that are likely to be the controllers for its CRDs."""
    name = release.partition("/")[2]
    exact = [w for w in workloads if w.name == name]
    if exact or len(workloads) <= 1:
        return exact or list(workloads)
    controllers = [w for w in workloads if "controller" in w.name or "operator" in w.name]
    return controllers[:1] or list(workloads)
