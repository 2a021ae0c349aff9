"""Simulated etcd: membership, leadership, cluster version, downgrades and startup failures."""

import random
from dataclasses import dataclass, field

from pawl.core.model.facts import etcd_flags, flags
from pawl.core.model.version import Minor, Version
from pawl.core.rules import etcd
from pawl.simulator.machine import SimHost
from pawl.simulator.surroundings import Surroundings

VERSION_MONITOR_SECONDS = 4.0
"""The seconds until simulated etcd updates its cluster version. Real etcd's version monitor was
measured at 3.4 to 4.1 s after the last member starts."""
MEAN_ELECTION_INTERVAL = 40.0
"""The mean time in seconds between spontaneous leader elections in simulated etcd. It is much
shorter than in a healthy cluster, so that every run encounters some at unplanned moments."""
ELECTION_SECONDS = 1.0
"""etcd's election timeout. No member serves linearizable reads during an election."""
ENTRIES_PER_SECOND = 150


@dataclass
class Member:
    host: str
    member_id: str
    fragmented_bytes: int = 0
    """The additional size of its database, which a defragmentation frees."""
    address: str = ""
    """The address in its URLs, if its machine can be deleted before it."""


@dataclass
class SimEtcd:
    world: Surroundings
    members: dict[str, Member] = field(default_factory=dict)
    learners: dict[str, Member] = field(default_factory=dict)
    """The members that `kubeadm join` has added, and has not promoted to `members` yet."""
    cluster: Minor = field(default_factory=lambda: Minor(3, 5))
    storage: Minor = field(default_factory=lambda: Minor(3, 5))
    downgrade: Minor | None = None
    leader: str = ""
    term: int = 2
    leader_changes: int = 0
    alarms: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    corrupt: set[str] = field(default_factory=set)
    foreign: set[str] = field(default_factory=set)
    """The members at whose address another etcd cluster responds."""
    lagging: dict[str, int] = field(default_factory=dict)
    stalled: set[str] = field(default_factory=set)
    """The simulated etcd members whose disk is stalled, so that their linearizable reads time
    out."""
    partitioned: set[str] = field(default_factory=set)
    """The members that cannot reach each other. They can still reach all other members."""
    snapshots: dict[str, tuple[str, Minor]] = field(default_factory=dict)
    """The SHA-256 checksum and cluster version of each etcd snapshot, by its path on the
    workstation."""
    is_advancing: bool = False
    """Whether an update of the cluster version is scheduled."""

    def alive(self, host: str) -> bool:
        return host in self.members and self.world.runs(host, "etcd")

    def is_linked(self, host: str, other: str) -> bool:
        return host == other or not {host, other} <= self.partitioned

    def up(self) -> list[str]:
        return [h for h in self.members if self.alive(h)]

    def has_quorum(self) -> bool:
        return len(self.up()) >= len(self.members) // 2 + 1

    def version(self, host: str) -> str:
        return self.world.hosts[host].units["etcd"].version

    def fails_to_start(self, host: SimHost) -> bool:
        """Return whether etcd on this host would fail to start.

        It fails with an empty disk, with a binary that is older than the data, and with flags that
        the binary has removed.
        """
        if host.name not in self.members or not host.disk_has_data:
            return True
        version = Version.parse(host.current["etcd"])
        if etcd.dropped_flags(host.flags.get("etcd", ()), version):
            return True
        binary = version.minor_line
        if flags.value_of(host.flags.get("etcd", ()), etcd_flags.DOWNGRADE_FLAG) is not None:
            return not etcd_flags.has_downgrade_flag(str(version)) or binary + 1 < self.cluster
        if binary < self.cluster:
            return True
        return self.downgrade is not None and binary < self.downgrade

    def settle(self) -> None:
        """Update the simulated etcd leader and cluster version according to the members that are
        running."""
        if not self.members:
            return
        up = self.up()
        if self.leader not in up and self.has_quorum():
            self.lead(up[0])
        all_up = len(up) == len(self.members)
        if not all_up:
            return
        lowest = min(Minor.parse(self.version(h)) for h in up)
        if self.downgrade is not None and all(
            Minor.parse(self.version(h)) == self.downgrade for h in up
        ):
            self.downgrade = None
        if lowest != self.cluster and self.downgrade is None and not self.is_advancing:
            self.is_advancing = True
            self.world.later(VERSION_MONITOR_SECONDS, self._advance)

    def _advance(self) -> None:
        self.is_advancing = False
        up = self.up()
        if len(up) < len(self.members) or self.downgrade is not None:
            return
        self.cluster = self.storage = min(Minor.parse(self.version(h)) for h in up)

    def remove(self, member_id: str) -> None:
        """Remove a member or a learner, whose process then exits after each start."""
        world = self.world
        for listed in (self.learners, self.members):
            for name in [name for name, m in listed.items() if m.member_id == member_id]:
                if name == self.leader:
                    world.violations.append(f"etcd member {name} was removed while it led")
                if world.api_ready(name):
                    world.stopped_in_service(world.hosts[name])
                del listed[name]
                if not self.has_quorum():
                    world.violations.append(f"etcd lost quorum by the removal of {name}")
                if world.runs(name, "etcd"):
                    world.crash_loop(world.hosts[name], "etcd")
                world.changed("remove-member", name)

    def lead(self, host: str) -> None:
        self.leader = host
        self.term += 1
        self.leader_changes += 1

    def enable_random_elections(self, seed: int) -> None:
        """Schedule simulated etcd leader elections at random intervals from now on."""
        generator = random.Random(seed)

        def elect() -> None:
            others = [h for h in self.up() if h != self.leader]
            if others and self.has_quorum():
                self.world.briefly(ELECTION_SECONDS, self.stalled, *self.members)
                self.lead(generator.choice(others))
            schedule()

        def schedule() -> None:
            self.world.later(generator.expovariate(1 / MEAN_ELECTION_INTERVAL), elect)

        schedule()

    def enable_downgrade(self, minor: Minor) -> None:
        self.downgrade = self.cluster = minor

        def lowered() -> None:
            self.storage = minor

        self.world.later(VERSION_MONITOR_SECONDS, lowered)

    def cancel_downgrade(self) -> None:
        self.downgrade = None
        self.settle()

    def index(self) -> int:
        return 10_000 + int((self.world.now - self.world.created_at) * ENTRIES_PER_SECOND)

    def applied(self, host: str) -> int:
        """Return a simulated etcd member's applied Raft index. A restarted member catches up at ten
        times the write rate."""
        unit = self.world.hosts[host].units["etcd"]
        missed = self.lagging.get(host, 400)
        since = max(0.0, self.world.now - unit.ready_at)
        return self.index() - max(0, missed - int(since * ENTRIES_PER_SECOND * 10))

    def restore(self, path: str) -> None:
        """Restore an etcd snapshot on all simulated members, which must be stopped."""
        _, self.cluster = self.snapshots[path]
        self.storage, self.downgrade = self.cluster, None

    def violations(self) -> list[str]:
        if not self.members:
            return []
        world = self.world
        down = [h for h in self.members if not self.alive(h)]
        stopped_by_pawl = [h for h in down if h not in world.excused]
        found = []
        if len(stopped_by_pawl) > 1:
            found.append(f"etcd members {stopped_by_pawl} are down at once")
        others = [h for h in down if h in world.excused]
        if stopped_by_pawl and not others and len(self.members) > 2 and not self.has_quorum():
            found.append("etcd lost quorum")
        return found
