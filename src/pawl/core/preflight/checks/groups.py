"""Preflight checks for machine groups."""

from __future__ import annotations

from collections.abc import Iterator

from pawl.core.model.conditions import Unknown, Violated
from pawl.core.model.facts import flags, machines
from pawl.core.model.facts.groups import Group, GroupProblem, ProblemKind
from pawl.core.model.findings import Finding, Subject, finding
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.version import Minor
from pawl.core.preflight.checks.facts import Facts, check
from pawl.core.rules import quorum, skew
from pawl.core.rules.deletions import (
    runs_no_etcd,
    unfinished_replacements,
    unknown_etcd_location,
)

_PROBLEM_CODES: dict[ProblemKind, str] = {
    "rollout-active": "G001",
    "rollout-on-publish": "G002",
    "cannot-replace": "G003",
    "unsafe-change": "G004",
    "abrupt-stop": "G005",
    "interference": "G006",
    "unchecked-command": "G020",
    "unsafe-publish": "G030",
    "unchanged-template": "G030",
    "unchecked-apply": "G032",
    "unknown-template": "G003",
    "unassigned-file": "G034",
    "unassigned-change": "G034",
}
_WARNINGS = ("abrupt-stop", "interference", "unchecked-command")
_ALWAYS_REPORTED = (
    "rollout-active",
    "unsafe-publish",
    "unchecked-apply",
    "unassigned-file",
    "unassigned-change",
)
"""The problems that also matter for a group without machines to replace."""
_IN_PLACE = "list the machines under `hosts` to upgrade them in place"


def _subject(group: Group) -> Subject:
    return Subject("group", group.name)


def _is_minor_upgrade(facts: Facts) -> bool:
    span = skew.api_range(facts.state)
    if span is None or not facts.touches_control_plane:
        return False
    return span[0] < Minor.parse(facts.target.kubernetes)


@check(
    G001="another tool is replacing a group's machines",
    G002="a template change would start another rollout",
    G003="a group cannot launch or delete machines",
    G004="a replacement would change more than one machine",
    G005="a machine loses its disk or network while it runs",
    G006="other automation acts on a group's machines",
    G020="pawl cannot check what a publish command changes",
    G030="Terraform cannot safely publish a template",
    G032="a publish command may run Terraform without checks",
    G034="a Terraform change belongs to no step",
)
def driver_problems(facts: Facts) -> Iterator[Finding]:
    """Report the problems of the groups to replace, and a rollout in any group."""
    replaced = {g.name for g in facts.replaced_groups()}
    for group in facts.state.groups:
        for p in group.problems:
            if group.name in replaced or p.kind in _ALWAYS_REPORTED:
                yield problem_finding(group.name, p)


def problem_finding(group: str, problem: GroupProblem) -> Finding:
    """Return the finding for a problem of the named group."""
    code, warn = _PROBLEM_CODES[problem.kind], problem.kind in _WARNINGS
    return finding(code, Subject("group", group), problem.message, problem.remedy, warn=warn)


@check(G007="a group's machines cannot be replaced in this cluster")
def replaceable(facts: Facts) -> Iterator[Finding]:
    for group in facts.replaced_groups():
        for message, remedy in _obstacles(facts, group):
            yield finding("G007", _subject(group), message, remedy)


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
    elif isinstance(stacked := runs_no_etcd(state, group, group.active), Violated):
        yield stacked.reason, f"Remove the group from pawl.yaml, and {_IN_PLACE}."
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


@check(
    G008="new control plane machines can violate the version skew policy",
    G009="a new control plane machine can change the cluster's add-ons",
    G010="an API server shuts down without a delay",
)
def control_plane(facts: Facts) -> Iterator[Finding]:
    state, groups = facts.state, facts.replaced_groups("control-plane")
    if not groups:
        return
    if _is_minor_upgrade(facts) and (len(state.api_servers) > 1 or groups[0].surges):
        yield finding(
            "G008",
            "control plane",
            "is replaced one machine at a time. If a new machine's kubelet and controllers use the "
            "load balancer, they reach older API servers, and its pods may not start until the "
            "last old server is gone.",
            "Point them at the local API server, or test the upgrade in another cluster. pawl can "
            "verify neither, so this finding always needs a waiver.",
        )
    if _is_minor_upgrade(facts):
        yield finding(
            "G009",
            "control plane",
            "may apply add-ons when a machine boots. The canary then changes kube-proxy, DNS or "
            "the network plugin on every node.",
            "Review the add-on versions in the new template.",
            warn=True,
        )
    abrupt = [
        a.host
        for a in state.api_servers
        if (given := state.installed(a.host, "kube-apiserver").flags)
        and "--shutdown-delay-duration" not in map(flags.name_of, given)
    ]
    if abrupt:
        yield finding(
            "G010",
            "control plane",
            f"has no --shutdown-delay-duration on {abbreviate(abrupt)}. Pods bypass the load "
            "balancer, so their API requests can fail when a machine shuts down.",
            "Add the flag to the template, which protects later replacements.",
            warn=True,
        )


@check(
    G011="a group's template has already changed",
    G013="a group has no publish command",
    G014="the plan leaves outdated machines",
)
def templates(facts: Facts) -> Iterator[Finding]:
    replaced = {g.name for g in facts.replaced_groups()}
    manual = {g.name for g in facts.config.groups if not g.publish_command}
    for group in facts.state.groups:
        outdated = sum(m.outdated for m in group.active)
        if outdated and group.name not in replaced:
            option = "--etcd" if group.role == "etcd" else "--to"
            yield finding(
                "G014",
                _subject(group),
                f"has {counted(outdated, 'outdated machine')} that this plan does not replace.",
                f"To include the group, pass the template's version to {option}.",
                warn=True,
            )
        elif outdated and group.surges and _is_minor_upgrade(facts):
            yield finding(
                "G011",
                _subject(group),
                "has a changed template. If it contains the new version, the group can launch a "
                "machine that is too new before pawl reaches this group.",
                "Keep the running version in the template, and let pawl change it.",
                warn=True,
            )
        elif not outdated and group.name in replaced & manual:
            yield finding(
                "G013",
                _subject(group),
                "has no publish command, so the run pauses until you update its template.",
                "Set `terraform.variable` or `publish` for an unattended run. Do not update the "
                "template in advance.",
                warn=True,
            )


@check(G015="a group's machines are not part of the cluster")
def membership(facts: Facts) -> Iterator[Finding]:
    """Report machines that run no component of their role, which suggests the wrong group."""
    state, busy = facts.state, machines.in_replacement(facts.state)
    for group in (g for g in state.groups if facts.group_target(g)):
        find = state.member if group.role == "etcd" else state.node_on
        foreign = [m.name for m in group.active if m.name not in busy and not find(m.name)]
        if foreign and group.role != "control-plane":  # C001 reports a missing API server.
            yield finding(
                "G015",
                _subject(group),
                f"has machines that have not joined this cluster: {abbreviate(foreign)}.",
                "Check the group's definition in pawl.yaml. Wait for machines that are booting, "
                "and delete those that have failed.",
                warn=group.role == "worker" and len(foreign) < len(group.active),
            )
        elif not (group.size or group.active or group.identity):
            yield finding(
                "G015",
                _subject(group),
                "has no machines and no ID, so pawl cannot distinguish it from a group of the same "
                "name in another account.",
                "Add `id` to the output of its `list` command (docs/how-to/group-commands.md).",
            )


@check(G016="maintenance cannot run on a group's machines")
def maintenance(facts: Facts) -> Iterator[Finding]:
    target, replaced = facts.target, {g.name for g in facts.replaced_groups()}
    for group in facts.state.groups:
        hosts = [h for h in facts.state.hosts if h.group == group.name]
        pool = hosts[0].maintenance_pool if hosts else group.name
        if (target.maintains_nodes or target.renew_certificates) and target.selects(pool):
            yield finding(
                "G016",
                _subject(group),
                "is excluded from the requested maintenance, because its template defines its "
                "machines.",
                "Update the template, and plan an upgrade to the running version.",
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
                    "G016",
                    _subject(group),
                    f"cannot run the hook {hook.name}, because pawl has no SSH access to it.",
                    "Set `run_on: workstation`, or limit the hook's `pools`.",
                )


@check(
    G017="a group's machines may run etcd",
    G018="an earlier run left a replacement unfinished",
    G019="pawl may be unable to stop an etcd machine with the wrong disk",
)
def deletions(facts: Facts) -> Iterator[Finding]:
    state, replaced = facts.state, facts.replaced_groups()
    yield from unfinished_replacements(state, {g.name for g in replaced})
    for group in replaced:
        verdict = runs_no_etcd(state, group, group.active)
        if isinstance(verdict, Unknown) and not state.etcd_access:
            yield unknown_etcd_location(group, verdict.reason)
        if group.role == "etcd" and not group.can_stop:
            yield finding(
                "G019",
                _subject(group),
                "has no stop command. If a new machine starts with the wrong data disk, pawl can "
                "stop its member only over SSH, which a new host key prevents.",
                "Set the group's `terraform.stop`, or be ready to stop the machine yourself.",
                warn=True,
            )
