"""Preflight checks for machine groups."""

from collections.abc import Iterator

from pawl.core.model.commands import command
from pawl.core.model.conditions import Unknown, Violated
from pawl.core.model.facts import flags, machines
from pawl.core.model.facts.groups import Group, GroupProblem, ProblemKind
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.version import Minor, minor_of
from pawl.core.model.version_table import KUBEADM_LEARNER_SINCE
from pawl.core.preflight.checks.facts import Exempt, Facts, check
from pawl.core.rules import quorum, skew
from pawl.core.rules.deletions import (
    runs_no_etcd,
    unfinished_replacements,
    unknown_etcd_location,
)
from pawl.core.rules.dependents import flags_missing_from_kubeadm

_PROBLEM_CODES: dict[ProblemKind, Code] = {
    "rollout-active": Code.ROLLOUT_ACTIVE,
    "rollout-on-publish": Code.ROLLOUT_ON_PUBLISH,
    "cannot-replace": Code.GROUP_CANNOT_REPLACE,
    "unsafe-change": Code.REPLACEMENT_UNSAFE,
    "abrupt-stop": Code.ABRUPT_STOP,
    "interference": Code.OTHER_AUTOMATION,
    "disruption": Code.OTHER_AUTOMATION,
    "unsafe-publish": Code.PUBLISH_UNSAFE,
    "unsafe-plain-apply": Code.PLAIN_APPLY_UNSAFE,
    "shared-file": Code.PUBLISHED_TOGETHER,
    "unchanged-template": Code.PUBLISH_UNSAFE,
    "unchecked-apply": Code.APPLY_UNCHECKED,
    "resizing-publish": Code.PUBLISH_RESIZES,
    "unknown-template": Code.GROUP_CANNOT_REPLACE,
    "unassigned-file": Code.CHANGE_UNASSIGNED,
    "unassigned-change": Code.CHANGE_UNASSIGNED,
}
_ALWAYS_REPORTED = (
    "rollout-active",
    "unsafe-publish",
    "unchecked-apply",
    "unassigned-file",
    "unassigned-change",
)
"""The problems that also matter for a group without machines to replace."""
MIN_VOTERS_WITHOUT_SURGE = 3
_IN_PLACE = "list the machines under `hosts` to upgrade them in place"


def _subject(group: Group) -> Subject:
    return Subject("group", group.name)


def _is_minor_upgrade(facts: Facts) -> bool:
    span = skew.api_range(facts.state)
    if span is None or not facts.touches_control_plane:
        return False
    return span[0] < Minor.parse(facts.target.kubernetes)


@check(Exempt.RUNNING_CLUSTER)
def driver_problems(facts: Facts) -> Iterator[Finding]:
    """Report the problems of the groups to replace, and a rollout in any group."""
    replaced = {g.name for g in facts.replaced_groups()}
    for group in facts.state.groups:
        has_surge = machines.size_before_surges(facts.state, group.name) is not None
        for p in group.problems:
            if p.kind == "resizing-publish" and has_surge:
                continue  # The size includes pawl's own surge, which ends before a publish.
            if group.name in replaced or p.kind in _ALWAYS_REPORTED:
                yield problem_finding(group.name, p)


def problem_finding(group: str, problem: GroupProblem) -> Finding:
    """Return the finding for a problem of the named group."""
    code, only_delays = _PROBLEM_CODES[problem.kind], problem.kind == "interference"
    return finding(code, Subject("group", group), problem.message, problem.remedy, warn=only_delays)


@check(Exempt.RUNNING_CLUSTER)
def autoscalers(facts: Facts) -> Iterator[Finding]:
    """Report a running Cluster Autoscaler, which drains nodes and resizes groups on its own."""
    for it in facts.state.workloads if facts.replaced_groups("worker") else ():
        if it.kind == "Deployment" and it.desired and it.name.endswith("cluster-autoscaler"):
            stop = command(t"kubectl -n {it.namespace} scale deploy/{it.name} --replicas=0")
            yield finding(
                Code.OTHER_AUTOMATION,
                f"Deployment {it.namespace}/{it.name}",
                "can drain and delete a second node while pawl replaces one.",
                f"Run `{stop}`, and scale it up again after the run.",
            )


@check(Exempt.RUNNING_CLUSTER)
def replaceable(facts: Facts) -> Iterator[Finding]:
    for group in facts.replaced_groups():
        for message, remedy in _obstacles(facts, group):
            yield finding(Code.GROUP_UNSUPPORTED, _subject(group), message, remedy)


def _obstacles(facts: Facts, group: Group) -> Iterator[tuple[str, str]]:
    state = facts.state
    if group.role == "etcd":
        if not all(m.keeps_name for m in group.machines):
            yield (
                "does not give a new machine the name, address and disk of the old one.",
                f"Use a driver that does, such as `terraform`, or {_IN_PLACE}.",
            )
        if quorum.restart_causes_outage(state):
            yield (
                "has fewer than three etcd members, so a replacement would break quorum.",
                f"Add members, or {_IN_PLACE}.",
            )
    elif group.role == "control-plane" and facts.config.has_joining_members:
        yield from _membership_obstacles(facts, group)
    elif isinstance(stacked := runs_no_etcd(state, group, group.active), Violated):
        remedy = f"Remove the group from pawl.yaml, and {_IN_PLACE}."
        if group.role == "control-plane":
            remedy = (
                "If the machines run `kubeadm join`, set `layout.kind: kubeadm` and an `etcd` "
                f"section without `endpoints`. Otherwise, remove the group, and {_IN_PLACE}."
            )
        yield stacked.reason, remedy
    if group.role != "control-plane":
        return
    if others := [a.host for a in state.api_servers if not machines.group_of(state, a.host)]:
        yield (
            f"shares the control plane with {abbreviate(others)}, which no group contains.",
            f"Put all control plane machines into groups, or {_IN_PLACE}.",
        )
    if any(m.fixed for m in state.balancer) and facts.changes_api_backends:
        yield (
            "is behind an HAProxy that cannot add servers at runtime: it is older than 2.6, or its "
            "backend uses a static algorithm (static-rr or a map-based hash).",
            "Upgrade HAProxy, or configure `balance leastconn` or `hash-type consistent`.",
        )


def _membership_obstacles(facts: Facts, group: Group) -> Iterator[tuple[str, str]]:
    """Yield the reasons why a group with stacked etcd cannot exchange its members safely."""
    state, voters = facts.state, len(facts.state.voters)
    if state.kubeadm and (state.kubeadm.external_etcd or not state.kubeadm.exists):
        yield (
            "has no stacked etcd according to kubeadm-config, so new machines add no member.",
            "List the client URL of each member in `etcd.endpoints`.",
        )
    is_replacing = any(p.replacements for p in state.progress)
    if not group.surges and 0 < voters < MIN_VOTERS_WITHOUT_SURGE and not is_replacing:
        yield (
            f"removes each etcd member before its successor joins, and etcd has only {voters}.",
            f"Use a driver that can surge, add machines, or {_IN_PLACE}.",
        )
    span = skew.api_range(state)
    if voters == 1 and span and span[0] < KUBEADM_LEARNER_SINCE:
        yield (
            f"has the only etcd member. kubeadm before {KUBEADM_LEARNER_SINCE} adds the second one "
            "as a voter, so a failed join would break quorum.",
            f"Add two machines, or {_IN_PLACE}.",
        )


@check(Exempt.NEW_VERSION)
def control_plane(facts: Facts) -> Iterator[Finding]:
    state, groups = facts.state, facts.replaced_groups("control-plane")
    if not groups:
        return
    has_own_add_ons = facts.config.layout.supports.bundled_add_ons
    if _is_minor_upgrade(facts) and (len(state.api_servers) > 1 or groups[0].surges):
        add_ons = " Its template may also apply new add-ons to every node."
        yield finding(
            Code.REPLACEMENT_SKEW,
            "control plane",
            "is replaced one machine at a time. If a new machine's kubelet and controllers use the "
            "load balancer, they reach older API servers, and its pods may not start until the "
            f"last old server is gone.{'' if has_own_add_ons else add_ons}",
        )
    abrupt = [
        a.host
        for a in state.api_servers
        if (given := state.installed(a.host, "kube-apiserver").flags)
        and "--shutdown-delay-duration" not in map(flags.name_of, given)
    ]
    if abrupt:
        yield finding(
            Code.GROUP_SHUTDOWN_DELAY,
            "control plane",
            f"has no --shutdown-delay-duration on {abbreviate(abrupt)}. Pods bypass the load "
            "balancer, so their API requests can fail when a machine shuts down.",
        )


@check(Exempt.IN_PLANNER)
def kubeadm_flags(facts: Facts) -> Iterator[Finding]:
    """Report each flag that only the manifests of the old control plane machines contain."""
    config = facts.evidence.kubeadm if facts.evidence else None
    groups = {group.name for group in facts.replaced_groups("control-plane")}
    found: dict[str, Finding] = {}
    for host in (h for h in facts.state.hosts if h.group in groups):
        kubernetes, etcd = facts.target.kubernetes, facts.target.etcd
        for lost in flags_missing_from_kubeadm(host, config, kubernetes, etcd) if config else ():
            found.setdefault(lost.subject, lost)
    yield from found.values()


@check(Exempt.SYMPTOM)
def templates(facts: Facts) -> Iterator[Finding]:
    replaced = {g.name for g in facts.replaced_groups()}
    manual = {g.name for g in facts.config.groups if not g.publish_command}
    for group in facts.state.groups:
        outdated = sum(m.outdated for m in group.active)
        if outdated and group.name not in replaced:
            option = "--etcd" if group.role == "etcd" else "--to"
            yield finding(
                Code.MACHINES_OUTDATED,
                _subject(group),
                f"has {counted(outdated, 'outdated machine')} that this plan does not replace.",
                f"To include the group, pass the template's version to {option}.",
            )
        elif outdated and _may_launch_new_minor(facts, group):
            yield finding(
                Code.TEMPLATE_CHANGED,
                _subject(group),
                "has a changed template. If it contains the new version, the group can launch a "
                "machine that is too new before pawl reaches this group.",
            )
        elif not outdated and group.name in replaced & manual:
            yield finding(
                Code.NO_PUBLISH_COMMAND,
                _subject(group),
                "has no publish command, so the run pauses until you update its template.",
            )


def _may_launch_new_minor(facts: Facts, group: Group) -> bool:
    """Return whether a group launches machines automatically from a template of an unknown version,
    while the cluster is not ready for the target's minor version."""
    state = facts.state
    launches = group.surges or not all(m.keeps_name for m in group.machines)
    if not (launches and _is_minor_upgrade(facts)) or machines.template_version(state, group):
        return False
    # An earlier run changes kubeadm-config only after the snapshot and the approval.
    is_approved = minor_of(state.kubeadm_version) == Minor.parse(facts.target.kubernetes)
    return not (group.role == "control-plane" and is_approved)


@check(Exempt.SYMPTOM)
def membership(facts: Facts) -> Iterator[Finding]:
    """Report machines that run no component of their role, which suggests the wrong group."""
    state, busy = facts.state, machines.in_replacement(facts.state)
    for group in (g for g in state.groups if facts.group_target(g)):
        find = state.member if group.role == "etcd" else state.node_on
        foreign = [m.name for m in group.active if m.name not in busy and not find(m.name)]
        if foreign and group.role != "control-plane":  # C001 reports a missing API server.
            yield finding(
                Code.MACHINES_NOT_JOINED,
                _subject(group),
                f"has machines that have not joined this cluster: {abbreviate(foreign)}.",
                warn=group.role == "worker" and len(foreign) < len(group.active),
            )
        elif not (group.size or group.active or group.identity):
            yield finding(
                Code.MACHINES_NOT_JOINED,
                _subject(group),
                "has no machines and no ID, so pawl cannot distinguish it from a group of the same "
                "name in another account.",
                "Add `id` to the output of its `list` command (docs/how-to/group-commands.md).",
            )


@check(Exempt.CAN_WAIT)
def maintenance(facts: Facts) -> Iterator[Finding]:
    target, replaced = facts.target, {g.name for g in facts.replaced_groups()}
    for group in facts.state.groups:
        hosts = [h for h in facts.state.hosts if h.group == group.name]
        pool = hosts[0].maintenance_pool if hosts else group.name
        if (target.maintains_nodes or target.renew_certificates) and target.selects(pool):
            yield finding(
                Code.GROUP_MAINTENANCE,
                _subject(group),
                "is excluded from the requested maintenance, because its template defines its "
                "machines.",
                warn=True,
            )
        if group.name not in replaced or all(
            h.ssh or not facts.state.node_on(h.name) for h in hosts
        ):
            continue
        for hook in facts.config.hooks:
            runs = hook.when in ("before_drain", "after_drain") and not hook.on_demand
            if runs and hook.run_on == "host" and (pool in hook.pools or not hook.pools):
                yield finding(
                    Code.GROUP_MAINTENANCE,
                    _subject(group),
                    f"cannot run the hook {hook.name}, because pawl has no SSH access to it.",
                    "Set `run_on: workstation`, or limit the hook's `pools`.",
                )


@check(Exempt.IN_PLANNER)
def deletions(facts: Facts) -> Iterator[Finding]:
    state, replaced = facts.state, facts.replaced_groups()
    yield from unfinished_replacements(state, {g.name for g in replaced})
    for group in replaced:
        verdict = runs_no_etcd(state, group, group.active)
        if isinstance(verdict, Unknown) and not state.etcd_access:
            yield unknown_etcd_location(group, verdict.reason)
