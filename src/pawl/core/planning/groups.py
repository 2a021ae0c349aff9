"""Plans the replacement of the machines in groups: publish the template, replace a canary, soak,
replace the other machines, and verify the group.

A group can launch a machine at any time. The snapshot and the approval therefore precede the
control plane's template, and a worker template follows the last API server. `planning.etcd` orders
the replacement of etcd members, which follows the same rules as their upgrade in place.

kubeadm configures a joining control plane machine from kubeadm-config, so that ConfigMap changes
just before the template. `planning.stacked_etcd` chooses the etcd release of such machines.
"""

from collections.abc import Collection, Iterable, Sequence

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate, RepairMachine, ReplaceMachine, VerifyGroup
from pawl.core.model.actions.groups import MemberChange
from pawl.core.model.actions.maintenance import NO_MAINTENANCE
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Group, Machine
from pawl.core.model.findings import Code
from pawl.core.model.plan import Phase, Step
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.version import Version
from pawl.core.planning import joining, maintenance
from pawl.core.planning.api_server_stops import HTTP1_IMPACT
from pawl.core.planning.backups import back_up, finalize_control_plane
from pawl.core.planning.draft import DRAIN_IMPACT, ROLLBACK_CAVEAT, Draft
from pawl.core.planning.rollout import roll_out, rollout_order
from pawl.core.rules import membership, zone_balance
from pawl.core.rules.rollback_limits import api_server_versions


def plan_control_plane_groups(draft: Draft, target: Version, *, soaks: bool = True) -> None:
    """Add the steps that replace the control plane machines, one at a time. With `soaks`, the first
    one is a canary."""
    groups = [g for g in draft.state.groups if g.role == "control-plane"]
    old = [(g, host) for g in groups for host in _old_hosts(draft, g, target)]
    # A machine that is down goes first. Leaders go last, so that leadership moves only once.
    leaders = {c.host for c in draft.state.controllers if c.leader}
    holding_back = joining.holding_back(draft)

    def order(host: str) -> tuple[bool, bool, bool, bool, str]:
        can_wait = not membership.blocks_join(draft.state, host)
        return can_wait, draft.state.is_serving(host), host in holding_back, host in leaders, host

    old.sort(key=lambda it: order(it[1]))
    last_member = [host for _, host in old if host in holding_back][-1:]
    is_upgrade, base = bool(old) and not draft.is_rollback, _hop_prefix(draft, target)
    if is_upgrade:
        versions = [v for g in groups for v in _versions(draft, g)]
        _guard_control_plane(draft, base, target, versions)
    needs_soak = len(old) >= len(draft.state.api_servers) - 1 and soaks
    for index, (group, host) in enumerate(old):
        publish(draft, group, target)
        if host in last_member:
            joining.approve_last_member(draft, host)
        by_zone = zone_balance.has_zones(group) and draft.state.is_serving(host)
        _replace(draft, group, host, target, by_zone=by_zone)
        if index == 0 and len(old) > 1 and needs_soak:
            why = "Monitors the canary before the other control plane machines are replaced."
            draft.soak(f"{base}/soak", "control-plane", why)
    for group in groups:
        _verify(draft, group, target)
    if is_upgrade and not draft.is_etcd_rollout:
        draft.soak_finalized(target)


def _guard_control_plane(
    draft: Draft, base: str, target: Version, running: Sequence[Version]
) -> None:
    """Add the snapshot and, for a new minor version, the approval."""
    new = target.minor_line
    back_up(draft, f"{base}/backup", "Takes an etcd snapshot before the template changes.")
    if min(running, default=target).minor_line < new:
        consequence = (
            f"After this step, the group can launch a {new} API server at any time. "
            + ROLLBACK_CAVEAT
        )
        finalize_control_plane(draft, [target], consequence)


def has_old_machines(draft: Draft, target: Version) -> bool:
    """Return whether a control plane machine must be replaced to reach `target`."""
    return any(
        _old_hosts(draft, g, target) for g in draft.state.groups if g.role == "control-plane"
    )


def plan_worker_group(draft: Draft, group: Group, target: Version) -> None:
    """Add the steps that replace a group's workers. A rollback has no soak."""
    old = _old_hosts(draft, group, target)
    current = len(_versions(draft, group)) - len(old)
    is_upgrade = any(n.kubelet != str(target) for n in draft.state.nodes) or bool(draft.steps)
    if old or (not group.active and is_upgrade):  # An empty group can scale up later.
        publish(draft, group, target)
    nodes = rollout_order(draft, [n for n in map(draft.state.node_on, old) if n])
    for host in (h for h in old if draft.state.node_on(h) is None):
        _replace(draft, group, host, target)
    last = zone_balance.last_in_each_zone(group, [n.host for n in nodes if n.ready])
    nodes.sort(key=lambda n: n.host in last)
    if nodes:
        _replace(draft, group, nodes[0].host, target, by_zone=nodes[0].host in last)
    if nodes[1:] and current <= 1 and not draft.is_rollback:
        why = f"Monitors the canary of group {group.name} before other nodes are replaced."
        draft.soak(f"{_prefix(draft, group, target)}/soak", "node", why)
    if all(m.id for m in group.machines):
        roll_out(
            draft,
            _prefix(draft, group, target),
            [n for n in nodes[1:] if n.host not in last],
            lambda node: _replace(draft, group, node.host, target),
            "max_surge" if group.surges else "max_unavailable",
        )
    else:
        last = [node.host for node in nodes]
    for node in nodes[1:]:  # Steps that select their machine during the run must not overlap.
        if node.host in last:
            _replace(draft, group, node.host, target, by_zone=True)
    _verify(draft, group, target)


def replace_workers(draft: Draft, group: Group, target: Version, nodes: Collection[str]) -> None:
    """Add the steps that replace the group's old machines among `nodes`, ahead of its rollout."""
    for node in map(draft.state.node_on, _old_hosts(draft, group, target)):
        if node and node.name in nodes:
            _replace(draft, group, node.host, target)


def newer_template(draft: Draft, group: Group, release: Version) -> str:
    """Return the version that a group's template may have instead of `release`, or "" if the group
    needs no rollback. pawl cannot read a template, so its machines and the records decide."""
    change, running = draft.previous.templates.get(group.name), _versions(draft, group)
    if _old_hosts(draft, group, release):
        others = [version for version in running if version != release]
        return str(max(others)) if others else change.installed if change else str(release)
    is_confirmed = running and not any(m.outdated for m in group.machines)
    if change and (group.is_template_unknown or not is_confirmed):
        return change.installed
    newest = max(api_server_versions(draft.state), default=release)
    # An empty group can scale up later, and must not be newer than the API servers then.
    is_empty = group.role == "worker" and not running and draft.includes("control-plane")
    return str(newest) if is_empty and newest.minor_line > release.minor_line else ""


def publish(draft: Draft, group: Group, target: Version, source: str = "") -> None:
    """Add the step that updates a group's template, unless the plan already has it. `source` is the
    template's previous version. It defaults to the observed one, or to the oldest machine's."""
    if (group.name, target) in draft.published:
        return
    unknown = GroupConfig(name=group.name, role=group.role)
    config = next((g for g in draft.config.groups if g.name == group.name), unknown)
    command, sets_version = config.publish_command, config.publisher or config.version_variable
    final = draft.target.etcd if group.role == "etcd" else draft.target.kubernetes
    is_intermediate = bool(final) and target != Version.parse(final)
    if group.role == "control-plane":
        is_intermediate = is_intermediate and not draft.is_etcd_rollout
        joining.prepare(draft, _hop_prefix(draft, target), target)
    if is_intermediate and not sets_version and (command or any(m.outdated for m in group.active)):
        draft.refuse(
            f"Group {group.name} must run {target} before {final}, but pawl cannot set the "
            "version of its template. Set the group's `terraform.variable` or `publish`, or plan "
            f"the upgrade to {target} first.",
            Code.TEMPLATE_SKIPS_VERSION,
        )
    others = [v for v in _versions(draft, group) if v != target]
    observed = machines.template_version(draft.state, draft.state.group(group.name) or group)
    if observed and Version.parse(observed) < target:
        others = [Version.parse(observed)]
    action = PublishTemplate(
        group=group.name,
        role=group.role,
        source=source or str(min(others, default=target)),
        target=str(target),
        command=command,
        etcd=_member_change(draft, group),
    )
    draft.published[group.name, target] = action
    draft.add(
        f"{_prefix(draft, group, target)}/publish",
        action,
        phase=_phase(group),
        why=_describe_publish(config, group, action),
        risk="Every machine that the group launches from now on uses this template.",
        keep=True,
    )


def _member_change(draft: Draft, group: Group, host: str = "") -> MemberChange | UnsetType:
    return joining.member_change(draft, host) if group.role == "control-plane" else UNSET


def _describe_publish(config: GroupConfig, group: Group, action: PublishTemplate) -> str:
    version = action.target
    if config.publisher:
        return config.publisher.describe(version)
    values = config.variables_for(version).items()
    sentences = [f"Sets the Terraform variable {name} to {value}." for name, value in values]
    if config.terraform:
        resource = config.terraform.resource
        sentences.append(f"Checks and applies the template and the boot files of {resource}.")
    if sentences:
        return " ".join(sentences)
    if all(m.outdated for m in group.active) or (action.etcd and not action.changes_version):
        return f"Uses the current template of group {group.name}, which must contain {version}."
    return f"Pauses until you have updated the template of group {group.name} to {version}."


def replacement(draft: Draft, group: Group, host: str, target: Version) -> ReplaceMachine:
    """Return the action that replaces the machine of a host, after `publish` has been planned."""
    state = draft.state
    group = state.group(group.name) or group
    machine, node = group.named(host), state.node_on(host)
    # The run decides whether an interrupted replacement must be repeated.
    machine_id = machine.id if machine and not _is_unfinished(state, group, machine) else ""
    earlier = (s.action for s in reversed(draft.steps))
    previous = next(
        a
        for a in earlier
        if isinstance(a, PublishTemplate | ReplaceMachine) and a.group == group.name
    )
    return ReplaceMachine(
        group=group.name,
        role=group.role,
        source=machines.running_version(state, group.role, host)
        or draft.published[group.name, target].source,
        target=str(target),
        machine=machine_id,
        host=host,
        node=node.name if node else "",
        keep=0 if machine_id else len({*_old_hosts(draft, group, target)} - {host}),
        etcd=_member_change(draft, group, host),
        surge=group.surges and not membership.blocks_join(state, host),
        canary=isinstance(previous, PublishTemplate),
        maintenance=maintenance.for_retirement(draft, node) if node else NO_MAINTENANCE,
    )


def _replace(
    draft: Draft, group: Group, host: str, target: Version, *, by_zone: bool = False
) -> None:
    """Add the step that replaces a host's machine. With `by_zone`, the run chooses the machine."""
    action = replacement(draft, group, host, target)
    if by_zone and action.machine:
        group = draft.state.group(group.name) or group
        hosts = _old_hosts(draft, group, target)
        # A canary without a machine counts as done as soon as the group has one new machine.
        if not action.canary or len(hosts) == len(group.active):
            action = replace(action, machine="", keep=len({*hosts} - {host}))
    old = "this machine" if action.machine else "an old machine"
    if group.role == "worker":
        impact = DRAIN_IMPACT
    elif action.surge or len(draft.state.api_servers) > 1:
        impact = "clients of this API server reconnect; control loops can pause for 20 s"
        impact += f"; {HTTP1_IMPACT}"
    else:
        impact = "the API is down until the new machine is ready"
    delete = f"drains and deletes {old}"
    if action.etcd:
        delete = f"drains {old}, removes its etcd member and deletes it"
    draft.add(
        f"{_prefix(draft, group, target)}/replace/{host}",
        action,
        phase=_phase(group),
        why=f"Adds and verifies a new machine, then {delete}."
        if action.surge
        else f"{delete.capitalize()}, then verifies its replacement.",
        risk="The provider must have capacity for an additional machine."
        if action.surge
        else "The group has one machine fewer until the replacement is ready.",
        disruption=impact,
        keep=True,
    )


def _verify(draft: Draft, group: Group, target: Version) -> None:
    if published := draft.published.get((group.name, target)):
        draft.add(
            f"{_prefix(draft, group, target)}/verify",
            VerifyGroup(
                group=group.name,
                role=group.role,
                source=published.source,
                target=str(target),
                etcd=published.etcd,
            ),
            phase=_phase(group),
            why="Replaces any old machine that was launched after planning, checks the group, and "
            "restores its settings.",
            keep=True,
        )


def _old_hosts(draft: Draft, group: Group, target: Version) -> list[str]:
    """Return the hosts to replace. A rollback keeps the outdated machines that run `target`."""
    state = draft.state
    failed = {r.successor for p in state.progress for r in p.replacements if r.failed} - {""}

    def is_old(machine: Machine) -> bool:
        version = machines.running_version(state, group.role, machine.name)
        if machine.id in failed or _is_unfinished(state, group, machine):
            return True
        if group.role == "control-plane" and joining.has_other_etcd(draft, machine.name):
            return True
        if not version:
            return False
        is_current = machines.is_release(version, str(target))
        if draft.is_rollback:
            is_kept = group.role == "worker" and not draft.target.reverts_node(
                Version.parse(version)
            )
            return not (is_current or is_kept)
        if is_current:
            return machine.outdated
        return draft.is_last_hop(target) or Version.parse(version) < target

    return sorted(m.name for m in group.active if is_old(m))


def _is_unfinished(state: ClusterState, group: Group, machine: Machine) -> bool:
    """Return whether a machine is part of an interrupted replacement that has no surge."""
    records = [r for p in state.progress if p.group == group.name for r in p.replacements]
    return any(
        r.retiring and not (r.surge or r.failed) for r in records
    ) and machine.name in machines.in_replacement(state)


def _versions(draft: Draft, group: Group) -> list[Version]:
    found = (machines.running_version(draft.state, group.role, m.name) for m in group.active)
    return [Version.parse(version) for version in found if version]


def _phase(group: Group) -> Phase:
    return "nodes" if group.role == "worker" else group.role


def _hop_prefix(draft: Draft, target: Version) -> str:
    """Return the start of the control plane's step IDs. A plan can replace its machines several
    times for one Kubernetes release, but only once for each release of stacked etcd."""
    if draft.is_etcd_rollout:
        return f"etcd/{draft.joining_etcd}"
    return f"control-plane/{target}"


def _prefix(draft: Draft, group: Group, target: Version) -> str:
    if group.role == "control-plane":
        return f"{_hop_prefix(draft, target)}/{group.name}"
    return f"{_phase(group)}/{target}/{group.name}"


def deleted_hosts(steps: Iterable[Step]) -> set[str]:
    """Return the hosts whose machines the steps delete."""
    return {s.action.host for s in steps if isinstance(s.action, ReplaceMachine | RepairMachine)}
