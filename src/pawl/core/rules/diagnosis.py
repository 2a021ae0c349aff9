"""Turns the health of the components and the findings into the causes of an incident.

`pawl status`, a refusal, a pause and a failed step all begin with this diagnosis. A component that
fails because something that it needs has failed is a consequence, and gets no advice of its own.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from pawl.core.model.durations import format_duration
from pawl.core.model.facts.cluster import ClusterState, Installed, Unread
from pawl.core.model.findings import Code, Finding
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.version import has_reached, minor_of
from pawl.core.rules import health, outages, quorum
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.rules.health import Health
from pawl.core.rules.host_faults import (
    Fault,
    duplicate_manifest,
    expired_certificates,
    find_fault,
)
from pawl.core.rules.version_verdict import (
    Verdict,
    can_version_help,
    failing_version,
    judge_version,
)

__all__ = [
    "ROLLBACK", "Cause", "can_version_help", "cause_of", "crash_loop", "describe", "diagnose",
    "is_explained", "unexplained_sources",
]  # fmt: skip

MAX_LINES = 14
"""The number of lines for the causes that are described in full."""
ROLLBACK = "pawl rollback"
_VERDICTS = {"is": "is", "is-not": "is not", "may-be": "may be"}
_SYMPTOMS = (
    Code.STATE_UNREAD,
    Code.COMPONENT_FAILED,
    Code.ETCD_MEMBER_DOWN,
    Code.API_SERVER_NOT_READY,
    Code.CONTROLLER_UNHEALTHY,
    Code.NODE_NOT_READY,
)
"""The findings that only report that something on one host does not work."""
_CONTROL_PLANE_SYMPTOMS = (Code.TOO_FEW_API_SERVERS, Code.UNSAFE_STEP)


@dataclass(frozen=True, kw_only=True)
class Cause:
    """One reason why a component fails on one or more hosts.

    Attributes:
        summary: One sentence that names the component, its state and any known fault.
        evidence: Sentences about its restarts, its log and the files that have changed.
        version: Whether the component's version is the cause.
        reason: The reason for `version`, as a clause.
        remedy: What to do next. It ends with a colon if there is a `command`.
        path: The file that is at fault, if any.
        is_outage: Whether the component is down on one of the hosts now.
        consequences: The components and findings that need no action of their own.
    """

    component: str
    hosts: tuple[str, ...]
    summary: str
    evidence: tuple[str, ...] = ()
    version: Verdict
    reason: str
    remedy: str
    command: str = ""
    path: str = ""
    is_outage: bool = True
    consequences: tuple[str, ...] = ()

    @property
    def verdict(self) -> str:
        return f"The version {_VERDICTS[self.version]} the cause: {self.reason}."

    @property
    def advice(self) -> str:
        return f"{self.remedy}\n    {self.command}" if self.command else self.remedy


def diagnose(state: ClusterState, findings: Iterable[Finding] = ()) -> tuple[Cause, ...]:
    """Return the causes of the failures in a cluster, each after those that it depends on.

    Args:
        state: The observed state.
        findings: Those that the causes explain (`is_explained`) become consequences.
    """
    groups: dict[tuple[str, object], list[str]] = {}
    affected: dict[str, list[str]] = {}
    for each in _failures(state):
        fault = _fault_of(state, each)
        if fault is None and _is_consequence(state, each):
            affected.setdefault(each.component, []).append(each.host)
            continue
        version = failing_version(state.installed(each.host, each.component))
        key = fault or (version, can_version_help(state, each.host, each.component))
        groups.setdefault((each.component, key), []).append(each.host)
    causes = [*_lost_hosts(state), *_alarms(state)]
    causes += (cause_of(state, hosts, component) for (component, _), hosts in groups.items())
    causes.sort(key=lambda cause: _rank(state, cause))
    if not causes:
        return ()
    folded = [f"{component} on {abbreviate(hosts)}" for component, hosts in affected.items()]
    folded += sorted({f.code for f in findings if is_explained(f, causes, state)})
    index = next((i for i, cause in enumerate(causes) if cause.is_outage), 0)
    causes[index] = replace(causes[index], consequences=tuple(folded))
    return tuple(causes)


def crash_loop(state: ClusterState, *, everywhere: bool = False) -> str | None:
    """Return the summary of the first crash loop in the control plane, or None.

    Unlike `diagnose`, this ignores the nodes, so a run can call it at every poll. With
    `everywhere`, only a component that crashes on all of its hosts counts.
    """
    for component in health.COMPONENTS:
        failed = outages.failed_hosts(state, component)
        hosts = [host for host in failed if health.assess(state, host, component).is_crashing]
        if hosts and (hosts == health.hosts_of(state, component) or not everywhere):
            return cause_of(state, hosts, component).summary
    return None


def _failures(state: ClusterState) -> Iterator[Health]:
    """Yield the components that are down or unstable, or have a fault that shows without that."""
    for each in health.control_plane(state):
        if each.has_failed or each.status == "unstable" or _fault_of(state, each):
            yield each
    for host in state.hosts:
        it = host.component("kubelet")
        if it.state and not it.stopped_by_pawl and (it.restarts or it.state != "up"):
            each = health.assess(state, host.name, "kubelet")
            if each.has_failed or each.status == "unstable":
                yield each


def _fault_of(state: ClusterState, each: Health) -> Fault | None:
    host = state.host(each.host)
    if host is None or each.is_planned:
        return None
    it = host.component(each.component)
    if not each.works and each.status == "unknown" and it.state == "up":
        # The process runs, so of its files only an expired certificate explains its silence.
        expired = next(expired_certificates(state, host, it), None)
        return duplicate_manifest(host, each.component) or expired
    if each.works and (each.component != "kubelet" or it.state == "up"):
        return duplicate_manifest(host, each.component)
    return find_fault(state, each.host, each.component)


def _is_lost(state: ClusterState, name: str) -> bool:
    host = state.host(name)
    return host is not None and host.ssh_failed


def _needs(component: str) -> tuple[str, ...]:
    """Return the components that a control plane component cannot work without."""
    return health.COMPONENTS[: min(2, health.COMPONENTS.index(component))]


def _is_consequence(state: ClusterState, each: Health) -> bool:
    host, component = each.host, each.component
    if component == "kubelet":
        return False
    if _is_lost(state, host):
        return True
    if state.installed(host, component).pod and outages.lacks_kubelet(state, host):
        return health.assess(state, host, "kubelet").status in ("down", "unstable")
    if component == "etcd":
        return False
    if any(member.alarms for member in state.members):
        return True
    others = [other for other in health.problems(state) if other.component in _needs(component)]
    if each.works and component != health.API_SERVER:  # It exits whenever it loses its Lease.
        return any(other.status != "unknown" for other in others)
    return outages.lacks_dependency(state, host, component)


def _rank(state: ClusterState, cause: Cause) -> tuple[int, int, bool]:
    """Return the sort key of a cause. A second manifest falsifies the other evidence."""
    host = state.host(cause.hosts[0])
    order = ("host", *health.COMPONENTS)
    position = order.index(cause.component) if cause.component in order else len(order)
    if cause.component == "kubelet" and any(outages.lacks_kubelet(state, h) for h in cause.hosts):
        position = 0
    is_duplicate = host is not None and duplicate_manifest(host, cause.component) is not None
    return -is_duplicate, position, cause.version != "is-not"


def _lost_hosts(state: ClusterState) -> Iterator[Cause]:
    failed = (each.host for each in health.problems(state) if each.has_failed)
    if hosts := [name for name in dict.fromkeys(failed) if _is_lost(state, name)]:
        errors = (u.why for u in state.unread if u.source == f"host {hosts[0]}")
        yield Cause(
            component="host",
            hosts=tuple(hosts),
            summary=f"Host {abbreviate(hosts)} cannot be read, and its components are down.",
            evidence=tuple(errors),
            version="is-not",
            reason="the host itself has failed",
            remedy=f"Bring {abbreviate(hosts)} back.",
        )


def _alarms(state: ClusterState) -> Iterator[Cause]:
    if alarms := sorted({alarm for member in state.members for alarm in member.alarms}):
        yield Cause(
            component="etcd",
            hosts=tuple(member.host for member in state.members if member.alarms),
            summary=f"etcd has the alarm {', '.join(alarms)}, so it rejects writes.",
            version="is-not",
            reason="the alarm is stored in etcd's data",
            remedy=quorum.alarm_remedy(alarms[0]),
            is_outage=False,
        )


def cause_of(
    state: ClusterState, hosts: Sequence[str], component: str, *, is_new: bool = False
) -> Cause:
    """Return the cause of a component that fails in the same way on these hosts. See
    `judge_version` for `is_new`."""
    all_health = [health.assess(state, host, component) for host in hosts]
    worst = max(all_health, key=lambda each: (each.is_crashing, each.has_failed))
    it, fault = state.installed(worst.host, component), _fault_of(state, worst)
    version, reason = judge_version(state, worst.host, component, is_new=is_new)
    name, where = f"{component} {failing_version(it)}".strip(), abbreviate(hosts)
    condition = "has crashed recently" if worst.status == "unstable" else worst.evidence
    summary, command = f"{name} {condition} on {where}.", ""
    if fault:
        version, reason, command = "is-not", fault.reason, fault.command
        summary = f"{summary[:-1]}, because {fault.problem}."
        remedy = f"On {where}, {fault.remedy}"
        if worst.works:
            summary = f"{name} runs on {where}, but {fault.problem}."
        elif (
            fault.needs_restart and it.pod
        ):  # The kubelet waits up to five minutes before the next start.
            command = " && ".join(filter(None, (command, "sudo systemctl restart kubelet")))
            remedy += ", and restart the kubelet"
        elif fault.needs_restart:
            remedy += f", and restart {component}"
        remedy += ":" if command else "."
    elif version == "is-not":
        remedy = f"Fix the error that {it.log_hint} shows on {worst.host}."
    elif all(each.works and _follows_edit(state, each) for each in all_health):
        version, reason = "may-be", "it has not crashed since a file was changed"
        remedy = "If that change was the fix, no action is needed."
    elif component == "etcd" and (required := _release_of_newer_cluster(state, it)):
        reason = f"the cluster has already moved to {minor_of(required)}"
        setting = "the image in etcd.yaml" if it.pod else "etcd's unit"
        remedy = f"On {where}, pause any tool that writes {setting}, and set it to etcd {required}."
    elif not is_new and (needed := _recovered_dependency(state, worst)):
        version, reason = "may-be", f"it has not been started since {needed} came back"
        remedy = f"The kubelet starts it within five minutes. To start it now, run on {where}:"
        command = "sudo systemctl restart kubelet"
    elif component == "etcd" and not _has_earlier_etcd(state, worst.host):
        remedy = "Fix that error, because pawl knows no earlier etcd release that can start."
        if it.state == "down" and not it.pod:
            remedy = f"Start etcd on {where}."
    elif it.state == "down" and not it.pod:
        remedy, command = f"Start {component} on {where}. If it fails, roll back:", ROLLBACK
    else:
        remedy, command = "To repair it with the previous version:", ROLLBACK
        if it.evidence and it.evidence.changed and version == "may-be":
            remedy = "Revert the change to that file, or repair it with the previous version:"
    return Cause(
        component=component,
        hosts=tuple(hosts),
        summary=summary,
        evidence=() if worst.status == "healthy" else _evidence(state, worst.host, it),
        version=version,
        reason=reason,
        remedy=remedy,
        command=command,
        path=fault.path if fault else "",
        is_outage=not all(each.works for each in all_health),
    )


def _release_of_newer_cluster(state: ClusterState, it: Installed) -> str:
    """Return the release of a healthy member if the cluster version excludes the failing one."""
    own = minor_of(failing_version(it))
    for member in state.members:
        agreed = minor_of(member.cluster_version or "")
        if member.healthy and own and agreed and own < agreed:
            return member.version or ""
    return ""


def _recovered_dependency(state: ClusterState, each: Health) -> str:
    """Return a component on the same host that a crashed static pod needs, and that has started
    since the pod's last attempt. The pod's last error is then outdated."""
    it = state.installed(each.host, each.component)
    if each.works or not it.pod or not it.crashed_start or it.state == "up":
        return ""
    for needed in _needs(each.component):
        has_started_later = state.installed(each.host, needed).since > it.crashed_start
        if has_started_later and health.works(state, each.host, needed):
            return needed
    return ""


def _has_earlier_etcd(state: ClusterState, host: str) -> bool:
    """Return whether a rollback may find an earlier release that can read a member's data."""
    it = state.installed(host, "etcd")
    current = failing_version(it)
    if not current:  # In a machine group, only the template's history has the versions.
        return True
    known = {*it.staged, *(other.component("etcd").version for other in state.hosts)}
    return any(
        has_reached(version, "", current) is False
        and old_binary_blocker(state, current, version) is None
        for version in known - {""}
    )


def _follows_edit(state: ClusterState, each: Health) -> bool:
    """Return whether a running component is the first that has started since a file changed."""
    it = state.installed(each.host, each.component)
    previous_start = it.crashed_start or it.since - health.STARTUP_SECONDS
    return any(at > previous_start for at in (it.evidence.changed if it.evidence else {}).values())


def _evidence(state: ClusterState, host: str, it: Installed) -> tuple[str, ...]:
    restarts = f" after {counted(it.restarts, 'restart')}" if it.restarts else ""
    if it.evidence and it.evidence.error:
        lines = [f"Last error on {host}{restarts}: {it.evidence.error}"]
    elif it.logs:
        lines = [f"No error is known{restarts}. See {it.log_hint} on {host}."]
    else:
        lines = []
    if it.evidence and (changed := it.evidence.changed):
        path = max(changed, key=lambda path: changed[path])
        age = format_duration(max(state.taken_at - changed[path], 1.0))
        lines.append(f"{path} was changed {age} ago, later than the version.")
    return tuple(lines)


def is_explained(found: Finding, causes: Sequence[Cause], state: ClusterState) -> bool:
    """Return whether a finding only repeats one of the causes, or reports its effect."""
    name = found.about.host or found.about.name
    node = state.node(name)
    for cause in causes:
        is_on_host = (node.host if node and node.host else name) in cause.hosts
        for host in cause.hosts if cause.path else ():
            is_about_file = cause.path in found.subject.split() and found.subject.endswith(host)
            if is_about_file or found.subject == f"{cause.component} on {host}":
                return True
        if not cause.is_outage:
            continue
        if found.code in _SYMPTOMS and (is_on_host or not state.has_api):
            return True
        if found.code in _CONTROL_PLANE_SYMPTOMS and cause.component != "kubelet":
            return True
    return False


def unexplained_sources(state: ClusterState, causes: Sequence[Cause]) -> list[Unread]:
    """Return the sources that are unreadable for another reason than these causes."""
    down = {host for cause in causes if cause.is_outage for host in cause.hosts}
    if not down:
        return list(state.unread)
    down |= {each.host for each in health.problems(state) if each.has_failed}
    remaining = []
    for unread in state.unread:
        is_independent = unread.source.startswith(("host ", "load balancer", "machines"))
        is_effect = not state.has_api or unread.source.rpartition(" ")[2] in down
        if is_independent or not is_effect:
            remaining.append(unread)
    return remaining


def describe(causes: Sequence[Cause]) -> list[str]:
    """Return one paragraph for each of the first causes, and one line for everything else."""
    paragraphs, given, room = list[str](), set[str](), MAX_LINES
    for cause in causes:
        lines = [cause.summary, *cause.evidence, cause.verdict]
        # The same rollback repairs every component that it is advised for.
        key = cause.command if cause.command == ROLLBACK else cause.advice
        if cause.advice and key not in given:
            lines.append(cause.advice)
        given.add(key)
        paragraph = "\n    ".join(lines)
        room -= len(paragraph.splitlines())
        if room < 0 and paragraphs:
            break
        paragraphs.append(paragraph)
    rest = [f"{each.component} on {abbreviate(each.hosts)}" for each in causes[len(paragraphs) :]]
    line = f"Also failing: {'; '.join(rest)}. " if rest else ""
    if consequences := [each for cause in causes for each in cause.consequences]:
        line += f"Consequences: {'; '.join(consequences)}."
    return [*paragraphs, line.strip()] if line else paragraphs
