"""Plans the repair of the control plane components and kubelets that are down or unstable.

Every other step needs a working control plane, so the repair is a plan of its own. The rest is
planned afterward. A component that is down has no clients, so the limit of one outage at a time and
the version skew policy do not delay its repair.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from pawl.core.model.actions import (
    RepairComponent,
    RepairMachine,
    ReplaceMachine,
    StageBinaries,
    UpgradeNode,
)
from pawl.core.model.actions.action import Action
from pawl.core.model.conditions import Holds
from pawl.core.model.facts import flags, machines, stacked
from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.facts.groups import Group, Machine
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plan import Phase, Plan, Target
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.planning import groups
from pawl.core.planning.backups import back_up
from pawl.core.planning.draft import Draft
from pawl.core.planning.etcd import needs_downgrade
from pawl.core.preflight.checks.hosts import disk_blockers
from pawl.core.rules import health, membership, outages, quorum, rollback_limits
from pawl.core.rules.deletions import runs_no_etcd
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.rules.health import API_SERVER
from pawl.core.rules.version_verdict import can_version_help

_SNAPSHOT_REASON = "Takes a snapshot before the other version changes any object."


def find_repairs(
    state: ClusterState, target: Target, skipped_hosts: Collection[str] = ()
) -> list[RepairComponent]:
    """Return the repairs in their order, or [] if the target changes no component that is down."""
    state = projected = health.with_unlisted_members(state)
    repairs: list[RepairComponent] = []
    is_needed = False
    for host, name in _places(state):
        it, found = state.installed(host, name), health.assess(state, host, name)
        is_flapping = found.status == "unstable" and not found.is_reliable
        if host in skipped_hosts or not (it.stopped_by_pawl or found.has_failed or is_flapping):
            continue
        has_ssh = any(h.name == host and h.reachable for h in state.hosts)
        can_start = it.selected_version and (not it.pod or outages.has_kubelet(state, host))
        if not (has_ssh and can_start) or outages.lacks_dependency(projected, host, name):
            continue
        is_consequence = outages.lacks_dependency(state, host, name)
        source = it.selected_version
        version = _replacement(state, target, host, name) or source
        if is_consequence and name == API_SERVER:
            version = source  # Only its etcd is known to be broken.
        elif not can_version_help(state, host, name):
            version = source
        if version == source and not (is_consequence or it.stopped_by_pawl):
            continue
        is_needed |= not (is_consequence or it.stopped_by_pawl)
        # Ending the emulation of an older version would finalize an upgrade without its approval.
        emulated = minor_of(flags.emulated_minor(it.flags))
        emulate = str(emulated) if emulated and emulated < Minor.parse(version) else ""
        repairs.append(
            RepairComponent(
                host=host, component=name, source=source, target=version, emulate=emulate
            )
        )
        projected = repairs[-1].after(projected)
    if not is_needed:
        repairs = []
    for host in _crashed_kubelets(state, target):
        if host not in skipped_hosts:
            source, version = state.installed(host, "kubelet").selected_version, target.kubernetes
            repairs.append(
                RepairComponent(host=host, component="kubelet", source=source, target=version)
            )
    return repairs


def _places(state: ClusterState) -> list[tuple[str, str]]:
    """Return each control plane component with its host. Those that still work come last, because
    the quorum or the API may depend on them until the others are repaired."""

    def hosts(name: str) -> list[str]:
        return sorted(health.hosts_of(state, name), key=lambda h: health.works(state, h, name))

    # The first host gets its controllers before the second one gets its API server.
    servers = [(host, name) for host in hosts(API_SERVER) for name in health.COMPONENTS[1:]]
    return [*((host, "etcd") for host in hosts("etcd")), *servers]


def recovered(actions: Iterable[Action], state: ClusterState) -> list[RepairComponent]:
    """Return the completed repairs that were unnecessary, because the replaced version works again.

    Only the first component counts, because the later ones may have failed as a consequence.
    """
    changes = [a for a in actions if isinstance(a, RepairComponent) and a.source != a.target]
    return [
        it
        for it in changes
        if it.component == changes[0].component
        if state.installed(it.host, it.component).selected_version == it.source
    ]


def _replacement(state: ClusterState, target: Target, host: str, name: str) -> str | None:
    """Return the target's release of a component if it can start without any other change."""
    release = target.etcd if name == "etcd" else target.kubernetes
    parts = {"etcd": ["etcd"], API_SERVER: ["control-plane"]}
    if not release or not any(
        map(target.includes, parts.get(name, ["control-plane", "controllers"]))
    ):
        return None
    installed = state.installed(host, name)
    current, wanted = Version.parse(installed.selected_version), Version.parse(release)
    if not target.previous:
        # This upgrade has no preflight checks, so it excludes a component that someone stopped.
        is_failing = installed.restarts >= health.CRASHES or installed.state == "up"
        is_patch = wanted > current and wanted.minor_line == current.minor_line
        return release if is_patch and is_failing else None
    if wanted >= current or (name == API_SERVER and target.emulate):
        return None
    if name == "etcd":
        changes_minor = wanted.minor_line < current.minor_line
        if changes_minor and needs_downgrade(state, wanted):
            return None
        return None if old_binary_blocker(state, str(current), release) else release
    return None if rollback_limits.downgrade_blocker(state, wanted.minor_line) else release


def _can_revert_kubelet(state: ClusterState, target: Target, host: Host) -> bool:
    """Return whether a rollback has an older kubelet for a host on which it keeps exiting."""
    source = host.component("kubelet").selected_version
    if not (target.previous and target.kubernetes and target.includes("nodes") and source):
        return False
    current, release = Version.parse(source), Version.parse(target.kubernetes)
    is_older = release < current and current.minor_line <= release.minor_line + 1
    node = state.node_on(host.name)
    is_selected = target.selects_node(node, state) if node else target.selects_host(host, state)
    if not (is_older and is_selected and host.reachable) or host.group:
        return False
    is_crashing = outages.kubelet_keeps_exiting(state, host.name)
    return is_crashing and can_version_help(state, host.name, "kubelet")


def _crashed_kubelets(state: ClusterState, target: Target) -> Iterator[str]:
    """Yield the hosts whose kubelet is repaired over SSH: workers, and hosts whose API server is
    down, unless the API needs the etcd member that their kubelet would restart."""
    can_spare_member = not (state.has_api and quorum.restart_causes_outage(state))
    # A running etcd member may be needed for the quorum until the other members are back.
    for host in sorted(state.hosts, key=lambda h: h.component("etcd").state == "up"):
        if stacked.static_pods_of(host.name, state):
            is_down = not health.works(state, host.name, API_SERVER)
            is_urgent = is_down and can_spare_member and outages.lacks_kubelet(state, host.name)
        else:
            is_urgent = outages.has_crashed_kubelet(state, host.name)
        if is_urgent and _can_revert_kubelet(state, target, host):
            yield host.name


def find_kubelet_repairs(state: ClusterState, target: Target) -> list[UpgradeNode]:
    """Return the rollback of each crashing kubelet with a static pod that is down and one that is
    needed.

    This is the ordinary step, which takes the other static pods out of service first.
    """
    repairs = []
    for host in state.hosts:
        node = state.node_on(host.name)
        is_urgent = node and not node.ready and outages.lacks_kubelet(state, host.name)
        if node and is_urgent and _can_revert_kubelet(state, target, host):
            source = host.component("kubelet").selected_version
            pods = stacked.static_pods_of(host.name, state)
            repairs.append(
                UpgradeNode(node=node.name, source=source, target=target.kubernetes, restarts=pods)
            )
    return repairs


def add_kubelet_repairs(draft: Draft, repairs: Sequence[UpgradeNode]) -> None:
    """Add the steps for the result of `find_kubelet_repairs`."""
    for action in repairs:
        host = action.on(draft.state)
        add_staging(draft, StageBinaries(host=host, component="kubelet", version=action.target))
        why = f"Starts kubelet {action.target} without a drain, so that the static pods can start."
        draft.add(f"repair/kubelet/{host}", action, phase="control-plane", why=why)


def add_machine_repairs(draft: Draft) -> None:
    """Add the steps that replace a group's broken machines with machines of the previous version.

    While the API is down, the plan replaces only as many machines as the API needs to return.
    """
    state, target = draft.state, draft.target
    if target.emulate or not target.previous:
        return
    has_api = state.has_api
    for group in (g for g in state.groups if draft.includes(g.role)):
        if not (broken := _repairable_machines(state, group, target)):
            continue
        release = _template_release(state, group, target)
        version = Version.parse(release)
        source = groups.newer_template(draft, group, version)
        if group.role == "control-plane" and not source:
            # The broken machines report no version. Assume the newest that can be rolled back.
            is_newer = not has_api or all(machine.outdated for machine in broken)
            source = f"{version.minor_line + 1}.0" if is_newer else ""
        reverts_etcd = any(_reverts_member(state, m.name, target) for m in broken)
        if not source or (Version.parse(source) <= version and not reverts_etcd):
            continue
        if group.role == "etcd" and old_binary_blocker(state, source, release):
            continue
        kubelets = [h.component("kubelet").version for h in state.hosts]
        kubelets += [node.kubelet or "" for node in state.nodes]
        newest = max(map(Minor.parse, filter(None, (source, *kubelets))))
        if group.role == "control-plane" and newest > version.minor_line + 1:
            draft.refuse(
                f"The cluster has run {newest}, and pawl rolls back only one minor version. "
                f"Pass --to {newest + -1}. First delete any machine that runs {version}, after "
                f"setting the template of group {group.name} to {newest + -1}.",
                Code.NO_ROLLBACK,
            )
        if quorum.has_quorum(state):
            phase = _phase(group.role)
            back_up(draft, f"{phase}/{release}/backup", _SNAPSHOT_REASON, phase=phase)
        groups.publish(draft, group, version, source=source)
        # No machine can join while a stacked member is down.
        broken.sort(key=lambda m: not membership.blocks_join(state, m.name))
        for machine in broken if has_api else _needed_for_api(state, group, broken):
            draft.add(
                f"repair/{group.name}/{machine.name}",
                groups.replacement(draft, group, machine.name, version)
                if has_api
                else _repair_without_api(draft, group, machine, version),
                phase=_phase(group.role),
                why="Replaces this machine, on which a component is down.",
            )
        if not has_api:
            return


def _needed_for_api(state: ClusterState, group: Group, broken: list[Machine]) -> list[Machine]:
    """Return the fewest machines whose replacement brings the API back."""
    needed = 1
    if group.role == "etcd":
        needed = quorum.size(len(state.voters)) - sum(bool(m.version) for m in state.voters)
    return sorted(broken, key=lambda m: (not m.outdated, m.name))[: max(needed, 1)]


def _repair_without_api(
    draft: Draft, group: Group, machine: Machine, version: Version
) -> RepairMachine:
    entry = draft.state.balancer_member(machine.name)
    return RepairMachine(
        group=group.name,
        role=group.role,
        source=draft.published[group.name, version].source,
        target=str(version),
        machine=machine.id,
        host=machine.name,
        disk=machine.disk,
        backend=entry.name if entry else "",
        etcd_cluster=max((m.cluster_id for m in draft.state.members), default=""),
    )


def _template_release(state: ClusterState, group: Group, target: Target) -> str:
    """Return the version of a group's template after the repair, or "" if it needs none."""
    if group.role == "etcd":
        return target.etcd
    if target.kubernetes or not (target.etcd and machines.has_stacked_etcd(state)):
        return target.kubernetes
    return str(min(rollback_limits.api_server_versions(state), default=""))


def _reverts_member(state: ClusterState, host: str, target: Target) -> bool:
    """Return whether a machine's stacked etcd member has another release than the target."""
    version = machines.stacked_etcd_version(state, host) if state.api_server(host) else ""
    return bool(version and target.etcd) and not machines.is_release(version, target.etcd)


def _repairable_machines(state: ClusterState, group: Group, target: Target) -> list[Machine]:
    """Return the machines that are down, unless the target's release cannot start on them."""
    release = _template_release(state, group, target)
    if group.role == "worker" or not release:
        return []
    version, has_api = Version.parse(release), state.has_api
    if not (has_api or outages.is_api_down(state)):
        return []
    lowers_etcd = target.etcd and needs_downgrade(state, Version.parse(target.etcd))
    if machines.has_stacked_etcd(state) and (lowers_etcd or not has_api):
        return []  # `kubeadm join` needs the API, and no member joins with an older minor version.
    if group.role == "etcd":
        if needs_downgrade(state, version) or (quorum.has_quorum(state) and not has_api):
            return []
    elif rollback_limits.downgrade_blocker(state, version.minor_line):
        return []
    names = _broken_machines(state, group, target)
    return [
        m
        for m in group.active
        if m.name in names and (has_api or outages.is_machine_down(state, m.name))
    ]


def _broken_machines(state: ClusterState, group: Group, target: Target) -> list[str]:
    names, release = [m.name for m in group.active], _template_release(state, group, target)
    if replacing := machines.in_replacement(state).intersection(names):
        # An ordinary plan completes or reverts that replacement first, but it is refused while
        # another API server is down. The repair of that server then settles the replacement.
        others = set(names) - replacing if group.role == "control-plane" and state.has_api else ()
        names = [name for name in sorted(others) if outages.is_machine_down(state, name)]
    return [
        name
        for name in names
        if not machines.is_release(machines.running_version(state, group.role, name), release)
        or _reverts_member(state, name, target)
        if outages.is_machine_down(state, name)
        or any(c.host == name and not c.healthy for c in state.controllers)
    ]


def lowers_served_version(state: ClusterState, repairs: Sequence[Action]) -> bool:
    """Return whether an API server starts on data that a later minor version has written."""
    for action in repairs:
        match action:
            case RepairMachine(role="control-plane"):  # No API server reports its version.
                return Minor.parse(action.source) > Minor.parse(action.target)
            case RepairComponent(component="kube-apiserver") | ReplaceMachine(role="control-plane"):
                if rollback_limits.is_finalized(state, Minor.parse(action.target)):
                    return True
    return False


def full_hosts(draft: Draft) -> set[str]:
    """Return the hosts whose disks are too full for a binary or for a snapshot's test restore."""
    state = draft.state
    return {h.name for h in state.hosts if disk_blockers(h, state, draft.target, draft.config)}


def add_repairs(draft: Draft, repairs: Sequence[RepairComponent]) -> None:
    """Add the steps of the repairs. A snapshot precedes an older minor version of the API server,
    and the first change of an upgrade for which etcd has quorum."""
    is_upgrade = not draft.target.previous
    needs_snapshot = is_upgrade or lowers_served_version(draft.state, repairs)
    for action in repairs:
        is_due = quorum.has_quorum(draft.state) if is_upgrade else action.component == API_SERVER
        if needs_snapshot and is_due:
            step = f"control-plane/{action.target}/backup"
            back_up(
                draft,
                step,
                _SNAPSHOT_REASON,
                avoid=full_hosts(draft),
                phase=_phase(action.component),
            )
            needs_snapshot = False
        host, name = action.host, action.component
        if action.source != action.target:
            add_staging(draft, StageBinaries(host=host, component=name, version=action.target))
        why = f"Starts {name} {action.target} over SSH, unless it has recovered."
        draft.add(f"repair/{name}/{host}", action, phase=_phase(name), why=why)


def add_staging(draft: Draft, action: StageBinaries) -> None:
    """Add a staging step that runs while the control plane is down."""
    step = f"repair/stage/{action.component}/{action.host}"
    why = "Stages the binary, and checks that it accepts the current flags."
    draft.add(step, action, phase=_phase(action.component), why=why, keep=True)


def _phase(component: str) -> Phase:
    phases: dict[str, Phase] = {"etcd": "etcd", "kubelet": "nodes"}
    return phases.get(component, "control-plane")


def warnings(state: ClusterState, actions: Sequence[Action]) -> list[Finding]:
    """Return a warning for each component or machine whose version a repair changes."""
    found = []
    for it in actions:
        if not isinstance(it, RepairComponent | ReplaceMachine) or it.source == it.target:
            continue
        message = f"fails with version {it.source}, and changes to {it.target}."
        if lowers_served_version(state, [it]):
            message += " Newer nodes violate the version skew policy until they are rolled back."
        remedy = (
            "This plan is only a repair. If it helps, the rollback continues to its target "
            "without another approval, and may drain nodes."
        )
        if Version.parse(it.target) > Version.parse(it.source):
            remedy = (
                "This plan is only a repair, and skips the checks of an upgrade. It takes a "
                "snapshot only if etcd has quorum. The rest of the upgrade needs another plan."
            )
        subject = Subject(
            it.component if isinstance(it, RepairComponent) else it.role, host=it.host
        )
        found.append(finding(Code.COMPONENT_REPAIRED, subject, message, remedy))
    return found


def repair_blockers(state: ClusterState, plan: Plan) -> list[Finding]:
    """Return a finding for each machine that a plan deletes without the API."""
    found = []
    for it in (step.action for step in plan.steps if isinstance(step.action, RepairMachine)):
        group = state.group(it.group)
        name = group.identity if group and group.identity else it.group
        message = f"is down, and pawl deletes it from group {name} without the API or the Lease."
        remedy = "Confirm the account, and that no other operator is repairing this group."
        if it.role == "control-plane":
            message += " Its node is not drained, so its pods and local volumes are lost."
            remedy += (
                " pawl cannot read its version, so also confirm that it is between "
                f"{it.target} and the last patch release of {Minor.parse(it.source)}."
            )
            if group and not isinstance(etcd := runs_no_etcd(state, group, group.active), Holds):
                advice = "Waive this finding only if etcd is healthy, and runs on other machines."
                found.append(
                    finding(Code.GROUP_MAY_RUN_ETCD, f"group {it.group}", etcd.reason, advice)
                )
        found.append(finding(Code.DELETION_WITHOUT_API, f"machine {it.machine}", message, remedy))
    return found


def can_repair(state: ClusterState, target: Target) -> bool:
    """Return whether a complete rollback to the target's versions would begin with a repair."""
    whole = replace(target, only=(), emulate=UNSET)
    if find_repairs(state, whole) or find_kubelet_repairs(state, whole):
        return True
    if not target.kubernetes:
        return False
    release, known = Version.parse(target.kubernetes), rollback_limits.api_server_versions(state)
    is_newer = not known or max(known) > release
    control_plane = (group for group in state.groups if group.role == "control-plane")
    return is_newer and any(_repairable_machines(state, group, target) for group in control_plane)
