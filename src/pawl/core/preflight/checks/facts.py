"""The input of preflight checks, and the registry of checks.

A check is a pure function from facts to findings. It applies to every kind of plan, unless it
declares an exemption. No check stops the others, so that a refusal lists every problem at once.
"""

import enum
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.model.binaries import Binaries
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.facts.groups import Group, GroupRole
from pawl.core.model.facts.host_config import FlagRejection
from pawl.core.model.findings import Finding
from pawl.core.model.plan import PlanKind, Target
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Version
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.store import ReleaseData, default_release_data
from pawl.core.rules import skew
from pawl.core.rules.add_ons import Schedule, schedules
from pawl.core.rules.excluded_workers import Exclusion


@dataclass(frozen=True, slots=True)
class Facts:
    """The input of every preflight check.

    `evidence` is None when only the live cluster state is checked: at the start of a run, and for a
    rollback or a repair.
    """

    state: ClusterState
    target: Target
    config: Config
    kind: PlanKind = "upgrade"
    complaints: tuple[FlagRejection, ...] = ()
    evidence: PlanEvidence | None = None
    release_data: ReleaseData = field(default_factory=default_release_data)
    moves: DrainForecast | None = None
    """The predicted effects of draining the nodes, or None if workloads were not analyzed."""
    binaries: tuple[Binaries, ...] = ()
    """The checksums of the binaries that the plan installs or may roll back to, if known."""
    excluded: Exclusion = field(default_factory=Exclusion)
    """The workers that have been removed from `state`."""

    def add_on_schedules(self) -> tuple[Schedule, ...]:
        known = self.evidence or PlanEvidence()
        found = schedules(self.state, self.target, self.config, known.add_on_matrix)
        return tuple(schedule.with_previews(known.charts) for schedule in found)

    def flags_at(self, host: str, component: str) -> str:
        """Return the "host:file" location of a component's flags, for `Finding.where`.

        For a static pod, the file is its manifest. Without SSH, the file is unknown.
        """
        if (found := self.state.host(host)) and not found.ssh:
            return host
        return f"{host}:{self.flags_file(host, component)}"

    def flags_file(self, host: str, component: str) -> str:
        """Return the file that holds a component's flags, or its unit if the file is unknown."""
        layout, installed = self.config.layout, self.state.installed(host, component)
        return layout.manifest_of(component) or installed.flags_file or layout.unit_of(component)

    @property
    def ssh_hosts(self) -> tuple[Host, ...]:
        """Return the hosts that pawl can change in place."""
        return tuple(h for h in self.state.hosts if h.ssh)

    def has_ssh(self, host: str) -> bool:
        found = self.state.host(host)
        return found is None or found.ssh

    @property
    def touches_etcd(self) -> bool:
        return bool(self.target.etcd) and (not self.target.only or "etcd" in self.target.only)

    @property
    def touches_control_plane(self) -> bool:
        return self._kubernetes("control-plane")

    @property
    def makes_backup(self) -> bool:
        """Return whether the plan needs an etcd snapshot.

        It does if it touches etcd, replaces API servers, or lets them serve a newer minor version.
        """
        if (
            self.touches_etcd
            or self.target.defragment_etcd
            or self.replaced_groups("control-plane")
        ):
            return True
        span = skew.api_range(self.state)
        return (
            self.touches_control_plane
            and span is not None
            and span[1] < Version.parse(self.target.kubernetes).minor_line
        )

    @property
    def touches_nodes(self) -> bool:
        return self._kubernetes("nodes")

    @property
    def drains_nodes(self) -> bool:
        return self.touches_nodes or self.target.maintains_nodes

    def group_target(self, group: Group) -> str:
        """Return the version that the plan gives a group, or "" if the plan excludes the group."""
        if group.role == "etcd":
            return self.target.etcd if self.touches_etcd else ""
        has_pool = self.touches_nodes and self.target.selects(group.name)
        is_included = has_pool if group.role == "worker" else self.touches_control_plane
        return self.target.kubernetes if is_included else ""

    def replaced_groups(self, role: GroupRole | None = None) -> list[Group]:
        """Return the groups, optionally of one role, in which the plan replaces a machine."""
        return [
            g
            for g in self.state.groups
            if role in (None, g.role) and (self._has_old_machine(g) or self._has_old_member(g))
        ]

    def _has_old_machine(self, group: Group) -> bool:
        target = self.group_target(group)
        return bool(target) and any(
            m.outdated
            or group.is_template_unknown
            or not machines.is_release(
                machines.running_version(self.state, group.role, m.name), target
            )
            for m in group.active
        )

    def _has_old_member(self, group: Group) -> bool:
        """Return whether the plan changes the version of a stacked etcd member in the group."""
        if group.role != "control-plane" or not self.touches_etcd:
            return False
        members = (self.state.member(m.name) for m in group.active)
        return any(member and member.version != self.target.etcd for member in members)

    @property
    def changes_api_backends(self) -> bool:
        """Return whether the plan adds new API servers to the load balancer."""
        groups = self.replaced_groups("control-plane")
        return any(g.surges or not m.keeps_name for g in groups for m in g.machines)

    def _kubernetes(self, part: str) -> bool:
        included = not self.target.only or part in self.target.only
        return bool(self.target.kubernetes) and included


Check = Callable[[Facts], Iterable[Finding]]


_ROLLBACKS, _REPAIRS = ("rollback", "rollback-repair"), ("repair", "rollback-repair")
_BOTH = (*_ROLLBACKS, "repair")


class Exempt(enum.Enum):
    """The reasons why a check may omit some kinds of plan."""

    NEW_VERSION = _BOTH, "It prepares for a newer minor version, which these plans never install."
    SYMPTOM = _BOTH, "It reports a failure or an unfinished upgrade, which these plans expect."
    CAN_WAIT = _BOTH, "Its problem does not stop these plans, and can be fixed after the incident."
    IN_PLANNER = _BOTH, "It depends on the steps, so the planner of these plans handles the case."
    LATER_ROLLBACK = _BOTH, "It protects the rollback of the plan, and these plans have none."
    RAN_BEFORE = _ROLLBACKS, "It objects to a release, and a rollback has no other to choose."
    RUNNING_CLUSTER = _REPAIRS, "It assumes a working control plane, which a repair restores."

    def __init__(self, kinds: tuple[PlanKind, ...], reason: str) -> None:
        self.kinds, self.reason = kinds, reason


CHECKS: dict[Check, Exempt | None] = {}


def check(exempt: Exempt | None = None) -> Callable[[Check], Check]:
    """Return a decorator that registers a check for every kind of plan that is not exempt."""

    def register(function: Check) -> Check:
        CHECKS[function] = exempt
        return function

    return register
