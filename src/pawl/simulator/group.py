"""A simulated machine group, which launches machines from its template up to its size."""

from dataclasses import dataclass, field

from pawl.core.model.facts.etcd_flags import DOWNGRADE_FLAG, has_downgrade_flag
from pawl.core.model.facts.groups import Group, GroupProblem, GroupRole, Machine
from pawl.simulator import addresses
from pawl.simulator.machine import BOOT_SECONDS, SimHost
from pawl.simulator.surroundings import Surroundings

FAILED_PLAN = GroupProblem(
    kind="unknown-template",
    message="Terraform cannot plan the group.",
    remedy="Fix that error until `terraform plan` succeeds.",
)


@dataclass
class SimGroup:
    """A group and its template.

    Attributes:
        components: The components that the template installs at `version`.
        can_surge: Whether it resembles an Auto Scaling group. Otherwise, it resembles Terraform,
            and a new machine takes the name and address of the deleted one.
        boots: Whether a machine from the template starts.
        can_plan: Whether Terraform can plan. Otherwise, the driver can only list the machines.
        has_capacity: Whether the provider can launch machines.
        installs: The version that a faulty template installs instead of `version`.
        flags: The flags that the template gives the API server.
        revisions: The template revision of each machine, by host name.
        published: The revision of each earlier version. Publishing it again restores that revision.
    """

    name: str
    role: GroupRole
    version: str
    components: tuple[str, ...]
    size: int
    identity: str = "account-1"
    can_surge: bool = True
    can_stop: bool = True
    revision: int = 1
    boots: bool = True
    can_plan: bool = True
    has_capacity: bool = True
    installs: str = ""
    image_id: str = ""
    flags: tuple[str, ...] = ()
    has_ssh: bool = False
    reports_disks: bool = True
    launches: int = 0
    revisions: dict[str, int] = field(default_factory=dict)
    published: dict[str, int] = field(default_factory=dict)
    settings: dict[str, str] = field(default_factory=dict)
    problems: tuple[GroupProblem, ...] = ()

    def describe(self, world: Surroundings) -> Group:
        machines = (
            Machine(
                id=host.machine_id,
                name=name,
                address=host.address,
                outdated=self.can_plan and revision != self.revision,
                disk=f"{'data' if host.disk_has_data else 'blank'}-{name}"
                * (self.role == "etcd" and self.reports_disks),
            )
            for name, revision in sorted(self.revisions.items())
            for host in [world.hosts[name]]
        )
        return Group(
            name=self.name,
            role=self.role,
            size=self.size,
            identity=self.identity,
            machines=tuple(machines),
            revision=str(self.revision) if self.can_plan else "",
            can_surge=self.can_surge,
            can_stop=self.can_stop,
            settings=dict(self.settings),
            problems=self.problems if self.can_plan else (FAILED_PLAN,),
        )

    def publish(self, world: Surroundings, version: str) -> None:
        if version != self.version:
            self.published[self.version] = self.revision
            self.revision = self.published.get(version, max(self.published.values()) + 1)
            self.version = version
            world.changed("publish", f"{self.name} {version}")

    def fill(self, world: Surroundings) -> None:
        """Launch machines until the group has its size."""
        while self.has_capacity and len(self.revisions) < self.size:
            self._launch(world)

    def _launch(self, world: Surroundings, old: SimHost | None = None) -> None:
        self.launches += 1
        machine_id = f"{self.name}-new-{self.launches}"
        subnet = list(world.groups).index(self.name) * 16 + self.launches // 250
        host = SimHost(
            name=old.name if old else machine_id,
            address=old.address if old else f"198.19.{subnet}.{self.launches % 250 + 1}",
            roles=(self.role,),
            pool=self.name,
            group=self.name,
            up=False,
            machine_id=machine_id,
            image_id=self.image_id,
        )
        for component in self.components:
            host.install(component, self.installs or self.version)
        if self.flags:
            host.flags["kube-apiserver"] = self.flags
        if has_downgrade_flag(host.current.get("etcd", "")):  # The template follows PAWL-E012.
            host.flags["etcd"] = (DOWNGRADE_FLAG,)
        world.hosts[host.name], self.revisions[host.name] = host, self.revision
        if old is None:
            world.excused.add(host.name)
        world.changed("add-machine", host.name)

        def boot() -> None:
            if world.hosts.get(host.name) is host:
                world.boot(host.name)

        if self.boots:
            world.later(BOOT_SECONDS, boot)

    def terminate(self, world: Surroundings, name: str, *, shrink: bool = False) -> None:
        """Delete a machine, and launch its replacement unless the group shrinks."""
        world.power_off(name)
        world.changed("remove-machine", name)
        host = world.hosts.pop(name)
        del self.revisions[name]
        self.size -= shrink
        if host.machine_id != name and not shrink:
            self._launch(world, host)
        else:
            addresses.lose(world, host.address)
        self.fill(world)
