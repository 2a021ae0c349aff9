"""Actions that upgrade a machine group: publish its template, replace its machines, verify it."""

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from pawl.core.model.actions.action import Action, is_unread
from pawl.core.model.actions.etcd_member import UpgradeEtcdMember
from pawl.core.model.actions.maintenance import NO_MAINTENANCE, Maintenance
from pawl.core.model.facts import edits, machines, markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.names import Name, OptionalName, OptionalVersion, VersionText
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.version import Minor, Version, has_reached

SUCCESSORS = "successors"
"""The milestone that lists the new nodes that a step has put into service, separated by spaces."""
REVISION = "revision"
"""The milestone that stores the revision of the published template."""
IMAGES = "add-on-images"
"""The milestone that lists the add-on images before a control plane template is published."""
ESTABLISHED = "established"
"""The milestone that extends `PlannedGroup.established`, with IDs separated by spaces."""
WITHDRAWN = "withdrawn"
"""The milestone of a publish step whose canary has failed. It stores the version that pawl has
published instead, and is "" once the step's own version is published again."""
PREVIOUS = "previous-version"
"""The milestone that stores the template's version before a publish, or "" if it was unknown."""
LASTING_MILESTONES = (SUCCESSORS, REVISION, IMAGES, ESTABLISHED, PREVIOUS)
"""The milestones that are kept after their step is done, because later steps read them."""


class MemberChange(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The versions of stacked etcd on a group's old and new machines."""

    source: OptionalVersion
    target: VersionText


class GroupAction(Action, frozen=True, kw_only=True):
    """The base class of the actions that move a group from version `source` to `target`. The two
    are equal if only the machine image or stacked `etcd` changes."""

    group: Name
    role: GroupRole
    source: OptionalVersion
    target: VersionText
    etcd: MemberChange | UnsetType = UNSET

    def _is_superseded(self, state: ClusterState) -> bool:
        """Return whether a later rollout of stacked etcd has begun. It may have the same Kubernetes
        version, or the same minor version."""
        if not self.etcd or not self.etcd.source or self.is_downgrade:
            return False
        source, target = Version.parse(self.etcd.source), Version.parse(self.etcd.target)
        busy = machines.in_replacement(state)
        members = [m for m in state.members if m.version and m.host not in busy]
        if source >= target or len(members) < len(state.members) - 1:
            return False
        running = [Version.parse(m.version or "") for m in members]
        if not running or min(running) < target:
            return False
        servers = (state.api_server(m.host) for m in members)
        newest = max((Version.parse(s.version) for s in servers if s and s.version), default=None)
        return max(running) > target or bool(newest and newest > Version.parse(self.target))

    @property
    def changes_version(self) -> bool:
        return self.source not in ("", self.target)

    @property
    def is_downgrade(self) -> bool:
        return self.changes_version and Version.parse(self.target) < Version.parse(self.source)

    def is_complete(self, state: ClusterState) -> bool | None:
        """Return True if a later hop of the plan has begun. Otherwise, the journal decides."""
        group = state.group(self.group)
        if self._is_superseded(state):
            return True
        if group is None or has_reached(self.source or None, "", self.target) is not False:
            return None
        settled = {m.name for m in group.active} - machines.in_replacement(state)
        versions = (machines.running_version(state, self.role, name) for name in settled)
        return any(v and Minor.parse(v) > Minor.parse(self.target) for v in versions) or None


class PublishTemplate(GroupAction, frozen=True, kw_only=True, tag="publish-template"):
    """Update a group's template with `command`, or wait for the operator if there is none."""

    SECONDS = 10.0

    command: tuple[str, ...] = ()

    def after(self, state: ClusterState) -> ClusterState:
        group = state.group(self.group)
        old = machines.remaining(state, group, self.source, self.target) if group else []
        return edits.machines(state, self.group, {m.name for m in old}, outdated=True)


class ReplaceMachine(GroupAction, frozen=True, kw_only=True, tag="replace-machine"):
    """Replace one machine with a verified machine from the group's current template.

    The name of the new machine is unknown in advance, so the predicted state keeps the old name.

    Attributes:
        machine: The ID of the old machine. It is "" if an earlier step creates that machine, or if
            the successor's zone decides. The step then selects an old machine, unless only `keep`
            of them are left.
        surge: Whether the new machine is added before the old one is removed.
        canary: Whether this is the first machine from the template.
        successor: The host name of the new machine. Only a running step sets this.
    """

    SECONDS = 120.0  # An assumption for a cloud VM, until earlier runs provide durations.
    SECONDS_WITHOUT_DRAIN = 105.0
    ENDS_WITH_CHECKS = True
    MUST_PERSIST = True
    REMOVES_MACHINE = True

    machine: OptionalName
    host: Name
    node: OptionalName = ""
    keep: int = 0
    surge: bool = False
    canary: bool = False
    maintenance: Maintenance = NO_MAINTENANCE
    successor: OptionalName = ""

    @property
    def on_control_plane(self) -> bool:
        return self.role != "worker"

    @property
    def timing_key(self) -> str:
        return f"{self.kind} {self.role}"

    @property
    def upgraded_member(self) -> str:
        return self.host if self.role == "etcd" or self.etcd else ""

    @property
    def member(self) -> UpgradeEtcdMember | None:
        """Return the version change of the machine's stacked etcd member, if it has one."""
        if not self.etcd:
            return None
        return UpgradeEtcdMember(host=self.host, source=self.etcd.source, target=self.etcd.target)

    @property
    def affected_hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(filter(None, (self.host, self.node, self.successor))))

    @property
    def controller_manager_version(self) -> str:
        return self.target if self.role == "control-plane" else ""

    def on(self, state: ClusterState) -> str:
        return self.host

    def leaves_balancer(self, state: ClusterState) -> bool:
        return self.role == "control-plane"

    def is_complete(self, state: ClusterState) -> bool | None:
        group = state.group(self.group)
        if group is None or (self.node and is_unread(state, "nodes")):
            return None
        old = group.machine(self.machine)
        if (old and not old.terminating) or self.host in machines.in_replacement(state):
            return False
        if self.role == "etcd":
            return self._member_upgrade().is_complete(state)
        if (node := state.node(self.node)) and not group.named(node.host):
            return False
        if (self.machine and not self.canary) or self._is_superseded(state):
            return True
        if group.is_template_unknown and not self.changes_version:
            return None
        if self.etcd and not (state.members and state.kubeadm):
            return None
        left = len(machines.remaining(state, group, self.source, self.target))
        return left < max(1, len(group.active)) if self.canary else left <= self.keep

    def during(self, state: ClusterState) -> ClusterState:
        if self.role == "etcd":
            return edits.etcd_down(state, self.host)
        if self.role == "control-plane" and not self.surge:
            state = edits.etcd_down(state, self.host) if self.etcd else state
            return edits.api_server_down(state, self.host)
        return state

    def after(self, state: ClusterState) -> ClusterState:
        host, version = self.host, self.target
        state = edits.machines(state, self.group, {host}, id="", outdated=False)
        if self.role == "etcd":
            return self._member_upgrade().after(state)
        if node := state.node(self.node):
            proxy, clean = node.kube_proxy and version, markers.fields_without_markers(node)
            state = edits.node(
                state, node.name, kubelet=version, kube_proxy=proxy, ready=True, **clean
            )
        if self.role == "worker":
            return state
        if self.member:
            state = self.member.after(state)
        for name in (c for c in CONTROL_PLANE if state.installed(host, c).version):
            state = edits.emulation(edits.started(state, host, name, version), host, name, "")
        state = edits.api_server(state, host, version=version, emulation_version=None, ready=True)
        state = edits.balancer(state, host, admin="ready", check="up")
        controllers = (
            replace(c, version=version, healthy=True) if c.host == host else c
            for c in state.controllers
        )
        return replace(state, controllers=tuple(controllers))

    def _member_upgrade(self) -> UpgradeEtcdMember:
        return UpgradeEtcdMember(host=self.host, source=self.source, target=self.target)


class VerifyGroup(GroupAction, frozen=True, kw_only=True, tag="verify-group"):
    """Replace the old machines that a group launched after planning, check the group, and restore
    its settings."""

    SECONDS = 1.0
