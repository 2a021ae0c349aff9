"""Merge the preflight blockers that share a root cause, so that each cause is reported once.

Preflight checks are independent, so one fault often triggers several of them: a powered-off worker
is unreachable, unreadable and not Ready. The operator has one thing to fix and gets one finding.
Apply this after waivers, so that a waived cause never hides a blocker.
"""

import dataclasses
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, Subject, Trait, finding
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.release_notes import EvaluatedNote
from pawl.core.model.waivers import format_blockers
from pawl.core.rules import diagnosis, outages
from pawl.core.rules.connectivity import connection_failure

OUTAGES = (
    Code.HOST_UNREACHABLE,
    Code.COMPONENT_FAILED,
    Code.ETCD_MEMBER_DOWN,
    Code.API_SERVER_NOT_READY,
    Code.CONTROLLER_UNHEALTHY,
    Code.NODE_NOT_READY,
)
"""The codes of findings that report an outage on one machine. A finding earlier in this list can be
the cause of any later one."""
_LOGIN_FAILURES = (Code.HOST_UNREACHABLE, Code.STATE_UNREAD, Code.CONFIG_UNREAD)


def root_causes(
    blockers: Iterable[Finding], state: ClusterState, notes: Iterable[EvaluatedNote] = ()
) -> list[Finding]:
    """Return the blockers with symptoms merged into the finding for their cause.

    Args:
        blockers: Findings that refuse a plan or a run.
        state: The cluster state, which maps nodes and etcd members to hosts.
        notes: The release notes on which the PAWL-K001 findings are based.
    """
    remaining = without_undecided_notes(list(blockers), notes)
    if failure := connection_failure(remaining, state):
        return [failure]
    remaining = _merge_certificate_copies(remaining, state)
    if any(f.code == Code.API_SERVER_NOT_READY for f in remaining):
        # An API server that is not ready is also missing from the load balancer.
        remaining = [f for f in remaining if f.code != Code.TOO_FEW_API_SERVERS]
    remaining = _merge_confirmations(remaining)
    # A missing or invalid file is also reported as unreadable.
    broken_files = {(f.about.host, f.about.name) for f in remaining if f.code == Code.FILE_MISSING}
    remaining = [
        f
        for f in remaining
        if f.code != Code.CONFIG_UNREAD or (f.about.host, f.about.part) not in broken_files
    ]
    remaining = _without_pdbs_of_lost_nodes(remaining, state)
    hosts = {n.name: n.host or n.name for n in state.nodes}
    hosts |= {m.name: m.host for m in state.members} | {h.name: h.name for h in state.hosts}
    by_host: dict[str, list[Finding]] = {}
    for found in remaining:
        if host := hosts.get(found.about.host or found.about.name):
            by_host.setdefault(host, []).append(found)
    merged: dict[Finding, Finding | None] = {}
    for findings in by_host.values():
        merged |= _merge_outage(findings)
    remaining = [kept for found in remaining if (kept := merged.get(found, found))]
    return _merge_shared_logins(remaining, state)


def with_diagnosis(
    refused: Refused, state: ClusterState, rollback_remedies: Iterable[str] | None = None
) -> Refused:
    """Return a refusal that begins with the diagnosis, and omits the blockers that it explains.

    Args:
        refused: The refusal of a plan.
        state: The state from which the plan was made.
        rollback_remedies: For a rollback, the advice if the diagnosis explains every blocker. It
            replaces the advice to roll back.
    """
    causes = diagnosis.diagnose(state, refused.blockers)
    if not causes:
        return refused
    if rollback_remedies is not None:
        causes = tuple(
            dataclasses.replace(c, remedy="", command="") if c.command == diagnosis.ROLLBACK else c
            for c in causes
        )
    reasons = list(refused.reasons)
    others = [f for f in refused.blockers if not diagnosis.is_explained(f, causes, state)]
    if rollback_remedies is None and outages.is_api_down(state):
        reasons = []  # The checks of an upgrade mean nothing without the API.
    elif len(others) < len(refused.blockers):
        reasons = format_blockers(root_causes(others, state)) or [*(rollback_remedies or ())]
    return Refused([*diagnosis.describe(causes), *reasons], refused.blockers)


def fold_unready_nodes(findings: Iterable[Finding], state: ClusterState) -> list[Finding]:
    """Replace the warnings about the unhealthy pods of NotReady nodes with one for these nodes."""
    nodes = [node.name for node in state.nodes if not node.ready]
    affected = {
        Subject(w.kind, w.name, w.namespace) for w in state.workloads if set(nodes) & set(w.nodes)
    }
    kept, folded = [], set()
    for found in findings:
        workload = found.about.workload or found.about
        is_symptom = found.code in (Code.PDB_EXHAUSTED, Code.WORKLOAD_DEGRADED)
        if is_symptom and workload in affected and not found.is_blocking and not found.waived:
            folded.add(workload)
        else:
            kept.append(found)
    if not folded:
        return kept
    message = f"is not Ready, so {counted(len(folded), 'workload', 'have')} unavailable pods."
    subject = Subject("node", abbreviate(nodes))
    remedy = "The run does not wait for these pods."
    return [finding(Code.NODE_NOT_READY, subject, message, remedy, warn=True), *kept]


def _merge_shared_logins(blockers: list[Finding], state: ClusterState) -> list[Finding]:
    """Merge the findings about hosts that have the same login error, such as a failed jump host
    or a missing sudo password. A host whose node is not Ready keeps its own finding."""
    errors = {u.source: u.why for u in state.unread}
    down = {n.host for n in state.nodes if not n.ready}
    failed = {h.name for h in state.hosts if h.ssh_failed} - down
    groups: dict[str, dict[Finding, str]] = {}
    for found in blockers:
        host = found.about.host or found.about.name
        if host in failed and found.code in _LOGIN_FAILURES:
            groups.setdefault(errors.get(f"host {host}", host), {})[found] = host
    merged: dict[Finding, Finding | None] = {}
    for hosts in groups.values():
        first, *others = sorted(hosts, key=lambda f: f.code)
        merged |= dict.fromkeys(others)
        if names := sorted(set(hosts.values()) - {hosts[first]}):
            message = f"{first.message.rstrip('.')}. This also affects {abbreviate(names)}."
            merged[first] = replace(first, message=message)
    return [kept for found in blockers if (kept := merged.get(found, found))]


def _merge_certificate_copies(blockers: list[Finding], state: ClusterState) -> list[Finding]:
    """Merge the findings about copies of the same certificate into one finding that lists the other
    files. For example, a CA certificate is on every host."""
    by_subject = {f.about: f for f in blockers if f.code == Code.HOST_CERTIFICATE}
    copies: dict[tuple[str, float, float], dict[Finding, tuple[str, str]]] = {}
    for host in state.hosts:
        for c in host.certificates:
            if found := by_subject.get(
                Subject("certificate", c.where, host=host.name, part=c.subject)
            ):
                identity = c.subject, c.not_before, c.not_after
                copies.setdefault(identity, {})[found] = c.where, host.name
    merged: dict[Finding, Finding | None] = {}
    for locations in copies.values():
        first, *others = locations
        hosts: dict[str, list[str]] = {}
        for other in others:
            path, name = locations[other]
            hosts.setdefault(path, []).append(name)
            merged[other] = None
        if listed := "; ".join(f"{path} on {abbreviate(names)}" for path, names in hosts.items()):
            merged[first] = replace(first, message=f"{first.message} It is also in {listed}.")
    return [kept for found in blockers if (kept := merged.get(found, found))]


def without_undecided_notes(
    blockers: list[Finding], notes: Iterable[EvaluatedNote]
) -> list[Finding]:
    """If some data sources could not be read, remove the findings for release notes that are not
    known to apply, because the missing data might show that they do not."""
    if not any(f.code in _LOGIN_FAILURES for f in blockers):
        return blockers
    undecided = {note.item.id for note in notes if note.verdict != "applies"}
    return [f for f in blockers if f.code != Code.URGENT_NOTE or f.about.part not in undecided]


def _merge_confirmations(blockers: list[Finding]) -> list[Finding]:
    """Merge each error from a trial run of a new binary into the existing finding about the same
    setting, so that the setting is reported once."""
    merged = [f for f in blockers if f.code != Code.BINARY_REJECTS_CONFIG]
    for error in (f for f in blockers if f.code == Code.BINARY_REJECTS_CONFIG):
        for index, cause in enumerate(merged):
            same_place = (cause.subject, cause.where) == (error.subject, error.where)
            if same_place and cause.has(Trait.REJECTED_SETTING):
                confirmation = f"{error.message.rstrip('.')} ({error.code})."
                merged[index] = replace(cause, message=f"{cause.message} {confirmation}")
                break
        else:
            merged.append(error)
    return merged


def _without_pdbs_of_lost_nodes(blockers: list[Finding], state: ClusterState) -> list[Finding]:
    """Remove the findings about PodDisruptionBudgets that allow no disruptions (PAWL-W103) if the
    workload has a pod on a NotReady node."""
    lost = {f.about.name for f in blockers if f.code == Code.NODE_NOT_READY}
    affected = {f"{w.namespace}/{w.kind}/{w.name}" for w in state.workloads if lost & set(w.nodes)}
    return [f for f in blockers if f.code != Code.PDB_EXHAUSTED or f.about.part not in affected]


def _merge_outage(findings: Sequence[Finding]) -> dict[Finding, Finding | None]:
    """Merge the findings about one machine's outage into the finding for its root cause. Return a
    map from that finding to the merged finding, and from each finding about a symptom to None."""
    outages = sorted(
        (f for f in findings if f.code in OUTAGES), key=lambda f: OUTAGES.index(f.code)
    )
    if not outages:
        return {}
    cause, *symptoms = outages
    errors = [f for f in findings if f.code == Code.STATE_UNREAD]
    if cause.code == Code.HOST_UNREACHABLE:
        errors += [f for f in findings if f.code == Code.CONFIG_UNREAD]
    # Read errors repeat each other. The one about the same subject explains the cause best.
    quoted = sorted(errors, key=lambda f: f.subject != cause.subject)[:1]
    details = "; ".join(
        f"{f.subject} {f.message.rstrip('.')} ({f.code})" for f in (*quoted, *symptoms)
    )
    message = f"{cause.message} On the same machine: {details}." if details else cause.message
    return {**dict.fromkeys((*errors, *symptoms)), cause: replace(cause, message=message)}
