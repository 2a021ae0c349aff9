"""Derive the findings from the inventory of API clients and add-ons.

Only known failures are blockers. Vendor compatibility matrices are often incomplete, so unsupported
and untested combinations are warnings, which the approver of the plan accepts.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby

from msgspec.structs import replace

from pawl.check.inventory import compat, rbac
from pawl.check.inventory.constraint import Constraint
from pawl.check.inventory.facts import InventoryFacts
from pawl.check.inventory.report import Client
from pawl.core.model.findings import Code, Finding, Severity, Subject, finding
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import Version
from pawl.core.release_data import add_on_matrix, corefile
from pawl.core.release_data.rows import minor_sort_key
from pawl.core.release_data.store import ReleaseData

MAX_CLIENT_GO_LAG = 4
"""A client is reported if its client-go is more than this many minor versions behind.

client-go publishes no tested combinations, but an API is served for at least three minor versions
after its deprecation (kubernetes.io/docs/reference/using-api/deprecation-policy). An older client
may depend on a removed API. The finding is only informational.
"""


def findings(
    facts: InventoryFacts,
    api_clients: Sequence[Client],
    addons: Sequence[add_on_matrix.Addon],
    release_data: ReleaseData,
    path: Sequence[str],
) -> tuple[Finding, ...]:
    """Return all inventory findings for the upgrade `path`, sorted by severity."""
    all_findings = [
        *_addons(api_clients, addons),
        *_charts(facts, path),
        *_corefiles(facts, api_clients),
        *_calls(api_clients, path),
        *_roles(facts, api_clients, release_data, path),
        *_libraries(api_clients, path),
        *_requested(facts, api_clients, path),
    ]
    return tuple(sorted(set(all_findings), key=lambda f: (f.severity.rank, f)))


def questions(api_clients: Sequence[Client]) -> tuple[str, ...]:
    """Return questions for workload owners about unknown compatibility and missing ownership."""
    open_questions = []
    for client in api_clients:
        unknown = [h.minor for h in client.hops if h.verdict == "unknown"]
        owner = client.owner or "unknown owner"
        product = client.addon or client.ref
        version = f" {client.version}" if client.version else ""
        if unknown:
            open_questions.append(
                f"{owner}: which release of {product}{version} ({client.ref}) supports Kubernetes "
                f"{', '.join(unknown)}?"
            )
        elif not client.addon and "rbac" in client.detected_by and not client.owner:
            open_questions.append(f"{client.ref} may call the API ({client.access}): who owns it?")
    return tuple(dict.fromkeys(open_questions))


def _addons(
    api_clients: Sequence[Client], addons: Sequence[add_on_matrix.Addon]
) -> Iterator[Finding]:
    by_name = {a.name: a for a in addons}
    for client in api_clients:
        addon = by_name.get(client.addon)
        if addon is None:
            continue
        if addon.retired:
            yield Finding(
                code=Code.ADD_ON_UNSUPPORTED,
                severity=Severity.WARNING,
                subject=client.ref,
                about=client.about,
                message=f"{addon.name} has been retired since {addon.retired.since}: "
                f"{addon.retired.note} ({addon.retired.source}).",
                remedy="Plan its replacement before the upgrade.",
            )
        for hops in _group_hops(client.hops):
            if finding := _hop_finding(client, hops[0], hops[-1].minor):
                yield finding


def _group_hops(hops: Sequence[compat.Hop]) -> Iterator[list[compat.Hop]]:
    """Group consecutive minor upgrades whose add-on compatibility is unknown for the same reason.

    Every other upgrade is yielded on its own.
    """

    def same(numbered: tuple[int, compat.Hop]) -> tuple[object, ...]:
        number, hop = numbered
        unknown = hop.verdict == "unknown" and not hop.upgrade_to
        return ("unknown", hop.why) if unknown else ("hop", number)

    for _, group in groupby(enumerate(hops), key=same):
        yield [hop for _, hop in group]


def _hop_finding(client: Client, hop: compat.Hop, until: str) -> Finding | None:
    """Return the finding, if any, about an add-on's compatibility with a range of consecutive
    Kubernetes minor upgrades that ends at version `until`."""
    source = f" ({hop.source}, {hop.as_of})" if hop.source else ""
    match hop.verdict:
        case "breaks":
            code, severity = Code.ADD_ON_FAILS, Severity.BLOCKER
        case "unsupported" | "untested":
            code, severity = Code.ADD_ON_UNSUPPORTED, Severity.WARNING
            if hop.when == "after" and hop.verdict == "untested":
                severity = Severity.INFO
        case "unknown":
            code, severity = Code.ADD_ON_UNKNOWN, Severity.INFO
        case "supported" if hop.before:  # A later hop depends on these releases.
            code, severity = Code.ADD_ON_UNSUPPORTED, Severity.WARNING
        case _:
            return None
    if hop.upgrade_to:
        remedy = (
            f"Upgrade the add-on to {hop.advice} the Kubernetes upgrade from "
            f"{hop.start} to {hop.minor}."
        )
    elif hop.verdict == "unknown":
        remedy = (
            "Confirm compatibility with the add-on's owner, and add a row to the matrix "
            "(docs/how-to/inventory.md, Add compatibility data)."
        )
    else:
        remedy = "Contact the vendor for a compatible release, or replace the add-on."
    return Finding(
        code=code,
        severity=severity,
        subject=client.ref,
        about=client.about,
        message=f"hop {hop.start} to {until}: {hop.why}{source}.",
        remedy=remedy,
        minor=hop.minor,
    )


def _charts(facts: InventoryFacts, path: Sequence[str]) -> Iterator[Finding]:
    """Report Helm releases whose chart's `kubeVersion` excludes a version in the upgrade path.

    Helm checks `kubeVersion` at install and upgrade time only. Running workloads are unaffected,
    but the next `helm upgrade` of the release, and therefore a rollback, fails.
    """
    for release in facts.releases:
        if not release.kube_version:
            continue
        about = Subject.of("Helm release", release.key)
        try:
            constraint = Constraint(release.kube_version)
        except ValueError as error:
            yield finding(
                Code.ADD_ON_UNKNOWN,
                about,
                f"the chart's kubeVersion cannot be parsed: {error}.",
                "Check with the chart's maintainer which Kubernetes versions it supports.",
            )
            continue
        for minor in path[1:]:
            if constraint.admits(Version.parse(f"{minor}.0")):
                continue
            yield Finding(
                code=Code.CHART_EXCLUDES,
                severity=Severity.WARNING,
                subject=str(about),
                about=about,
                message=f"chart {release.chart} {release.version} requires kubeVersion "
                f"{release.kube_version!r}, which excludes {minor}: running workloads are not "
                "affected, but the next `helm upgrade` of the release will fail.",
                remedy=f"Install a chart version that supports {minor} before you upgrade to it.",
                minor=minor,
            )
            break


def _corefiles(facts: InventoryFacts, api_clients: Sequence[Client]) -> Iterator[Finding]:
    versions = [c.version for c in api_clients if c.addon == "CoreDNS" and c.version]
    for config_map in facts.corefiles:
        about = Subject("ConfigMap", config_map.name, config_map.namespace)
        try:
            newest = corefile.shipped().newest
            now = (
                {c.use: c for c in corefile.changes(config_map.text, versions[0])}
                if versions
                else {}
            )
            later = corefile.changes(config_map.text, newest)
            unknown = corefile.uncovered(config_map.text)
        except ValueError as error:
            yield finding(
                Code.COREFILE_SETTING,
                about,
                f"the Corefile cannot be parsed: {error}.",
                "Fix the Corefile. CoreDNS uses the last valid one only until it restarts.",
            )
            continue
        for change in later:
            warns = change.status == "removed" and now.get(change.use) != change
            yield Finding(
                code=Code.COREFILE_SETTING,
                severity=Severity.WARNING if warns else Severity.INFO,
                subject=str(about),
                about=replace(about, part=str(change.use)),
                message=f"{change.describe()}.",
                remedy=f"Remove the setting before you upgrade CoreDNS to {change.since} or later.",
            )
        if unknown:
            yield Finding(
                code=Code.COREFILE_SETTING, severity=Severity.WARNING, subject=str(about),
                about=replace(about, part=" ".join(unknown)),
                message=f"the CoreDNS migration library does not cover the plugins "
                f"{', '.join(unknown)}, so kubeadm keeps their configuration unchanged.",
                remedy="Check that the new CoreDNS image includes these plugins and their options.",
            )  # fmt: skip


def _calls(api_clients: Sequence[Client], path: Sequence[str]) -> Iterator[Finding]:
    """Report calls to deprecated APIs, once per service account.

    An audit record identifies only the service account. If several workloads share one, such as
    "default", the caller is unknown.
    """
    sharing: dict[tuple[str, str], list[Client]] = defaultdict(list)
    for client in api_clients:
        sharing[client.namespace, client.service_account].append(client)
    for (namespace, name), clients in sharing.items():
        is_single = len(clients) == 1
        about = clients[0].about if is_single else Subject("ServiceAccount", name, namespace)
        shared_by = (
            ""
            if is_single
            else f"; the service account is used by {abbreviate([c.ref for c in clients])}"
        )
        for caller in clients[0].callers:
            for api, removed in caller.deprecated:
                gone = bool(removed) and minor_sort_key(removed) <= minor_sort_key(path[-1])
                status = f"which {removed} no longer serves" if removed else "which is deprecated"
                yield Finding(
                    code=Code.DEPRECATED_API_CALL,
                    severity=Severity.BLOCKER if gone else Severity.WARNING,
                    subject=str(about),
                    about=replace(about, part=f"{caller.agent} {api}"),
                    message=f"{caller.agent} called {api}, {status}"
                    f"{f' (last {caller.last})' if caller.last else ''}{shared_by}.",
                    remedy="Upgrade the client to a release that uses the replacement API before "
                    "you upgrade to a Kubernetes version that removes the old API.",
                )


def _roles(
    facts: InventoryFacts,
    api_clients: Sequence[Client],
    release_data: ReleaseData,
    path: Sequence[str],
) -> Iterator[Finding]:
    """Report RBAC rules for resources that the target Kubernetes version no longer serves in the
    API group that the rule names.

    Obsolete rules often remain after a client has migrated, so this finding is only informational.
    """
    target_key = minor_sort_key(path[-1])
    is_served: dict[tuple[str, str], bool] = {}
    for row in release_data.apis:
        if row.what != "object" or not row.resource:
            continue
        served = not row.removed or minor_sort_key(row.removed) > target_key
        where = (row.group, row.resource)
        is_served[where] = is_served.get(where, False) or served
    access = rbac.resolve(facts)
    for client in api_clients:
        removed_resources = set()
        for grant in access.by_account.get((client.namespace, client.service_account), ()):
            for group in grant.rule.groups:
                for resource in grant.rule.resources:
                    if is_served.get((group, resource.partition("/")[0])) is False:
                        removed_resources.add(f"{resource}.{group}")
        if removed_resources:
            yield Finding(
                code=Code.CLIENT_OUTDATED,
                severity=Severity.INFO,
                subject=client.ref,
                about=client.about,
                message=f"its RBAC rules refer to {', '.join(sorted(removed_resources))}, which "
                f"{path[-1]} does not serve; the client may still depend on this API.",
                remedy="Check that the client is up to date, then remove the RBAC rule.",
            )


def _libraries(api_clients: Sequence[Client], path: Sequence[str]) -> Iterator[Finding]:
    target = minor_sort_key(path[-1])
    for client in api_clients:
        if not client.client_minor:
            continue
        behind = target[1] - minor_sort_key(client.client_minor)[1]
        if behind > MAX_CLIENT_GO_LAG:
            yield Finding(
                code=Code.CLIENT_OUTDATED,
                severity=Severity.INFO,
                subject=client.ref,
                about=client.about,
                message=f"its binary is built with client-go {client.client_go}, {behind} minor "
                f"versions older than {path[-1]}, and may depend on a removed API.",
                remedy="Check the client's requests in the audit log or with `pawl check scan`, or "
                "upgrade the client.",
            )


def _requested(
    facts: InventoryFacts, api_clients: Sequence[Client], path: Sequence[str]
) -> Iterator[Finding]:
    """Report deprecated APIs that were called by a client that no audit record identifies.

    The finding lists the workloads whose RBAC permissions allow the call.
    """
    attributed = {api for c in api_clients for caller in c.callers for api, _ in caller.deprecated}
    access = rbac.resolve(facts)
    for api, removed in sorted(set(facts.requested)):
        if api in attributed:
            continue
        group, _, rest = api.partition("/")
        resource = rest.rpartition("/")[2]
        permitted = [
            c.ref
            for c in api_clients
            if any(
                ({group, "*"} & set(g.rule.groups)) and ({resource, "*"} & set(g.rule.resources))
                for g in access.by_account.get((c.namespace, c.service_account), ())
            )
        ]
        gone = bool(removed) and minor_sort_key(removed) <= minor_sort_key(path[-1])
        status = f"which {removed} no longer serves" if removed else "which is deprecated"
        candidates = (
            f" Workloads with permission to call it: {', '.join(permitted[:6])}."
            if permitted
            else ""
        )
        yield Finding(
            code=Code.DEPRECATED_API_CALL,
            severity=Severity.WARNING if gone else Severity.INFO,
            subject=api,
            message=f"an API server received requests for {api}, {status}; the metric does not "
            f"identify the client.{candidates}",
            remedy="Enable audit logging at the Metadata level for a day to identify the client.",
        )
