"""The observed state of machine groups: sets of machines that are created from one template."""

from typing import Literal

from pawl.core.model.facts.fact import Fact
from pawl.core.model.facts.indexed import indexed

GroupRole = Literal["etcd", "control-plane", "worker"]
TargetState = Literal["joining", "up", "down", "draining"]
"""The state of a machine in a load balancer. A joining machine has had no health check yet."""

ProblemKind = Literal[
    "rollout-active",
    "rollout-on-publish",
    "cannot-replace",
    "unsafe-change",
    "unsafe-publish",
    "unsafe-plain-apply",
    "shared-file",
    "unchanged-template",
    "unchecked-apply",
    "resizing-publish",
    "unknown-template",
    "unassigned-file",
    "unassigned-change",
    "abrupt-stop",
    "interference",
    "disruption",
]
"""The kinds of problem that a driver can detect. Each has a finding code.

Blockers:
    rollout-active: Another tool is replacing machines now, such as an instance refresh.
    rollout-on-publish: A template change would start such a rollout.
    cannot-replace: The group cannot launch or delete machines.
    unsafe-change: Replacing one machine would also destroy a disk or change another machine.
    unsafe-publish: The change that publishes the template fails or violates the policy.
    unsafe-plain-apply: A `terraform apply` during the rollout would break etcd's quorum.
    unchanged-template: Publishing the new version would not change the template.
    unchecked-apply: The `publish` command may run Terraform without the policy.
    resizing-publish: An update of the group's stack that pawl does not control would resize it.
    unknown-template: The template cannot be read, for example because `terraform plan` fails.
    unassigned-file: Terraform would change a possible boot file that belongs to no group.
    unassigned-change: Terraform plans another change that no step applies.
    abrupt-stop: A disk or network interface is detached while an etcd machine is running.
    disruption: Something else can delete a machine, or send traffic to a drained one.

Warnings:
    shared-file: Publishing the template also publishes that of another group.
    interference: Something else can delay the run, such as a lifecycle hook or a warm pool.
"""


class GroupProblem(Fact, frozen=True, kw_only=True):
    """An obstacle to replacing a group's machines. `message` and `remedy` are full sentences."""

    kind: ProblemKind
    message: str
    remedy: str


class Machine(Fact, frozen=True, kw_only=True):
    """A machine in a group. `id` and `name` match `pawl.core.model.names.Name`.

    Attributes:
        id: Identifies this machine, and is never used for its replacement.
        name: Its host name in the cluster state, unique in the cluster. If the replacement takes
            over the machine's address and disk, it has the same name, such as "etcd-0". Otherwise,
            the name is the ID.
        address: Its IP address or DNS name; "" until it has one.
        outdated: Whether it was created from anything other than the current template.
        terminating: Whether its deletion has begun. It may still be running.
        pending: Why the provider has not put it into service yet, as a sentence, or "".
        disk: Identifies the persistent data volumes that are attached to it; "" if unknown.
        zone: The zone that its provider chose for it; "" if the provider does not balance zones.
    """

    id: str
    name: str
    address: str = ""
    outdated: bool = False
    terminating: bool = False
    pending: str = ""
    disk: str = ""
    zone: str = ""

    @property
    def keeps_name(self) -> bool:
        """Return whether the machine's replacement will have the same name."""
        return self.name != self.id


class GroupBalancer(Fact, frozen=True, kw_only=True):
    """A load balancer with which a group registers its machines.

    Attributes:
        kind: The kind of API load balancer whose delays it shares.
        drain_seconds: The time for which it keeps the connections of a deregistered machine.
        health_seconds: The time that its health check needs to notice a healthy machine.
        checks_readiness: Whether that check requests an API server's /readyz.
    """

    name: str
    kind: Literal["aws-nlb", "aws-elb"]
    drain_seconds: float = 0.0
    health_seconds: float = 0.0
    checks_readiness: bool = False


class Group(Fact, frozen=True, kw_only=True):
    """A machine group, as its driver reports it.

    Attributes:
        size: The desired number of machines.
        identity: Distinguishes the group from one of the same name in another account, such as an
            ARN. It is "" if unknown.
        machines: The existing machines, including those that are launching or terminating.
        revision: Identifies the template that a new machine would get, with aliases such as
            `$Latest` resolved. Only a template change alters it. It is "" if unknown.
        can_surge: Whether the group can add a machine before an old one is deleted.
        can_stop: Whether the driver can shut down a machine without deleting it.
        changes_addresses: Whether a replacement may get another address despite its name.
        hook_seconds: The time for which lifecycle hooks can delay a launch or a deletion.
        settings: The current values of the settings that `GroupDriver.hold` and `surge` change,
            apart from the size. Only the driver interprets them. They contain no secrets.
        balancers: Its load balancers. A driver that lists one implements `BalancedDriver`.
        zones: The zones over which its provider balances it, including those without a machine.
    """

    name: str
    role: GroupRole
    size: int
    identity: str = ""
    machines: tuple[Machine, ...] = ()
    revision: str = ""
    can_surge: bool = False
    can_stop: bool = False
    changes_addresses: bool = False
    hook_seconds: float = 0.0
    settings: dict[str, str] = {}
    problems: tuple[GroupProblem, ...] = ()
    balancers: tuple[GroupBalancer, ...] = ()
    zones: tuple[str, ...] = ()

    @property
    def active(self) -> tuple[Machine, ...]:
        """Return the machines that are not being deleted."""
        return tuple(m for m in self.machines if not m.terminating)

    @property
    def is_template_unknown(self) -> bool:
        """Return whether only the machines could be read, so that `outdated` has no meaning."""
        return any(problem.kind == "unknown-template" for problem in self.problems)

    @property
    def surges(self) -> bool:
        """Return whether pawl adds each new machine first. An etcd member needs the old disk."""
        return self.can_surge and self.role != "etcd"

    def machine(self, machine_id: str) -> Machine | None:
        return indexed(self, "machines").find("id", machine_id) if machine_id else None

    def named(self, host: str) -> Machine | None:
        return indexed(self, "machines").find("name", host)


class PlannedGroup(Fact, frozen=True, kw_only=True):
    """A group when a plan was made.

    Attributes:
        identity: Its `Group.identity`.
        revision: Its `Group.revision`.
        established: The IDs of its machines, except those that an unfinished replacement added.
    """

    identity: str = ""
    revision: str = ""
    established: tuple[str, ...] = ()


class Replacement(Fact, frozen=True, kw_only=True):
    """The progress of one unfinished machine replacement.

    Attributes:
        step: The ID of the step that began it.
        machine: The machine to delete.
        node: The name of that machine's node, if it has one.
        node_uid: That node's UID.
        kubelet: Identifies the kubelet that reported that node before the deletion.
        backend: The name of that machine in the API load balancer, if it has one.
        balancers: The load balancers of the group from which pawl has deregistered that machine.
        etcd_data: That machine's `Host.etcd_data`, if pawl could read it over SSH.
        surge: Whether pawl raised the group's size for the successor.
        successor: The ID of the new machine, once it exists.
        retiring: Whether pawl may have requested the deletion. A suspended pawl process could still
            send that request, so the next process must complete the deletion.
        discarding: Whether `machine` is the surplus machine of a surge that is being reverted.
        failed: Whether the successor failed its checks after the old machine was deleted.
    """

    step: str
    machine: Machine
    node: str = ""
    node_uid: str = ""
    kubelet: str = ""
    backend: str = ""
    balancers: tuple[str, ...] = ()
    etcd_data: str = ""
    surge: bool = False
    successor: str = ""
    retiring: bool = False
    discarding: bool = False
    failed: bool = False


class GroupProgress(Fact, frozen=True, kw_only=True):
    """pawl's unfinished changes to one group. They are stored in pawl's Lease, because a journal
    can be lost and a `publish` command can delete a group's tags.

    Attributes:
        settings: The `Group.settings` to restore.
        size: The group's size without pawl's surges.
        requested_size: A size that the driver may not have received yet, or 0.
        known: The IDs of the machines that are not available as successors.
    """

    group: str
    settings: dict[str, str] = {}
    size: int = 0
    peak_size: int = 0
    """The largest size that pawl has requested since it saved `settings`."""
    requested_size: int = 0
    known: tuple[str, ...] = ()
    replacements: tuple[Replacement, ...] = ()
