"""One source of evidence is false, and pawl still keeps its promises about the true cluster.

A case is named LAYOUT-OPERATION-SOURCE-MODE-FAULT-ONSET. A digit after the source limits it to the
hosts with that number. The real fault powers off the third host, or a worker, at the onset.
"""

import asyncio
import random
import re
from itertools import product
from typing import Any

import pytest

from pawl.cli.exit_codes import DONE, FINDINGS, INCOMPLETE, REFUSED
from pawl.core.model.errors import Unreachable
from pawl.core.ports.hosts import ENABLE_AFTER_SECONDS
from pawl.simulator.world import World
from support.sampling import sampled
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.false_evidence import MODES, FalseEvidence
from support.sim.harness import virtual
from support.sim.recovery import (
    ROLL_BACK,
    first_advice,
    follow_advice,
    runs_everywhere,
    small_drill,
)

PATCH, OLD_ETCD, NEW_ETCD = "1.33.9", "3.5.32", "3.5.33"
LAYOUTS: dict[str, dict[str, Any]] = {
    "kubeadm": {},
    "units": {"kubeadm": False},
    "groups": {"groups": ("etcd", "control-plane", "worker")},
    "stacked": {"groups": ("control-plane", "worker"), "kubeadm": True},
}
IN_GROUPS = ("groups", "stacked")
OPERATIONS = {
    "upgrade": (OLD, NEW, f"upgrade --to {NEW} --etcd {NEW_ETCD} --yes"),
    "patch": (OLD, PATCH, f"upgrade --to {PATCH} --etcd {NEW_ETCD} --yes"),
    "rollback": (NEW, OLD, ROLL_BACK),
    "repair": (NEW, OLD, ROLL_BACK),
}
"""The old version, the target version and the command. Before a repair, an API server crashes."""
SOURCES = (
    *(f"{source}{hosts}" for source in ("etcd", "api", "ssh") for hosts in ("1", "2", "3", "")),
    "balancer",
    "nodes",
    "watch",
)
ONSETS = {
    "start": (),
    "running": ("stage", "snapshot", "publish", "drain", "cordon", "stop"),
    "stopped": ("stop", "remove-machine"),
}
MEMBERSHIP_ONSETS = {
    "added": ("add-member",),
    "promoted": ("promote-member",),
    "removed": ("remove-member",),
}
"""The changes after the first of which the evidence becomes false."""
MAX_SECONDS = 3600.0
SAMPLE = (
    "kubeadm-patch-etcd2-refuses-fault-start",
    "units-repair-etcd2-refuses-fault-start",
    "kubeadm-repair-api1-refuses-alone-running",
    "units-upgrade-ssh2-empty-alone-running",
    "groups-rollback-balancer-empty-fault-start",
    "kubeadm-patch-nodes-empty-alone-start",
    "units-repair-watch-empty-fault-stopped",
    "groups-upgrade-nodes-stale-fault-running",
    "stacked-patch-etcd2-refuses-fault-promoted",
    "stacked-repair-nodes-empty-alone-start",
)
"""The cases that `make test-sim` runs."""


def cases() -> list[str]:
    """Return each combination of a source, a mode, a fault and an onset.

    All combinations of a layout and an operation would take over an hour, so they rotate. The
    most dangerous cases run with all of them: a healthy component seems to be down, while another
    one really is. For stacked etcd in a group, the fault also begins at each membership change.
    """
    runs = [f"{layout}-{operation}" for layout, operation in product(LAYOUTS, OPERATIONS)]
    generator, found = random.Random(1), list(SAMPLE)
    for source, mode in product(SOURCES, MODES):
        possible = [run for run in runs if not ("ssh" in source and run.startswith(IN_GROUPS))]
        variants = list(product(("alone", "fault"), ONSETS))
        for run, (fault, onset) in zip(generator.sample(possible, 6), variants, strict=True):
            found.append(f"{run}-{source}-{mode}-{fault}-{onset}")
        if source.endswith("2") and mode == "refuses":
            found += [f"{run}-{source}-{mode}-fault-start" for run in possible]
        if source in ("etcd2", "etcd", "api"):
            variants = list(product(("alone", "fault"), MEMBERSHIP_ONSETS))
            found += [f"stacked-patch-{source}-{mode}-{fault}-{onset}" for fault, onset in variants]
    return list(dict.fromkeys(found))


class Referee:
    """Records each loss of etcd's quorum or of the API, except those that `power_off` causes."""

    def __init__(self, world: World) -> None:
        self._world, self._settle = world, world.settle
        self._available = self._services()
        self.outages: list[str] = []
        vars(world)["settle"] = self._judge

    def power_off(self, names: list[str]) -> None:
        for name in names:
            self._world.excused.add(name)
            self._world.power_off(name)
        self._available = self._services()
        self._world.settle()

    def _judge(self) -> None:
        self._settle()
        available = self._services()
        for service in sorted(self._available - available):
            self.outages.append(f"{service} was lost after {self._world.changes[-1]}")
        self._available = available

    def _services(self) -> set[str]:
        found = {"the quorum"} if self._world.etcd.has_quorum() else set()
        try:
            self._world.api()
        except Unreachable:
            return found
        return found | {"the API"}


def hosts_of(world: World, source: str, number: str) -> list[str]:
    """Return the hosts that a source reports on, optionally only those with this number."""
    components = {"etcd": {"etcd"}, "ssh": {"etcd", API, "kubelet"}}.get(source, {API})
    hosts = (name for name, host in world.hosts.items() if components & host.units.keys())
    return [name for name in hosts if name.endswith(number)]


def stopped_components(world: World) -> list[str]:
    return [
        f"{host.name}/{component}"
        for host in world.hosts.values()
        for component in host.stopped
        if host.up and host.units[component].state == "down"
    ]


def is_in_service(world: World) -> bool:
    is_cordoned = any(node.unschedulable for node in world.nodes.values())
    return not is_cordoned and all(entry.admin == "ready" for entry in world.balancer.values())


def unannounced_violations(drill: Drill, evidence: FalseEvidence) -> list[str]:
    """Return the broken invariants of the simulator, except those that cause no surprise."""
    expected = []
    if "Newer nodes violate the version skew policy" in drill.out:  # The plan of a repair.
        expected.append("newer than the oldest API server")
    if "node worker-2 was skipped" in drill.out and not drill.world.hosts["worker-2"].up:
        expected.append("of node worker-2 is")
    if (evidence.source, evidence.mode) == ("api", "stale"):
        # The load balancer's own health check keeps the traffic away from such a server.
        expected.append("entered the balancer unready")
    return [v for v in drill.world.violations if not any(text in v for text in expected)]


async def run_with_waivers(drill: Drill, line: str) -> int:
    """Run a command. If it is refused, add the waivers that pawl suggests, and run it again."""
    for _ in range(2):
        before = len(drill.world.changes)
        code, output = await drill.pawl(line), drill.out
        if len(drill.world.changes) > before:
            assert "nothing was changed" not in output.lower()
        waivers = re.findall(r"pawl (check waive [^`\n]+)", output)
        if code not in (REFUSED, INCOMPLETE) or not waivers:
            break
        for waiver in dict.fromkeys(waivers):
            await drill.pawl(waiver)
    drill.out = output
    return code


async def prepared_drill(layout: str, operation: str) -> Drill:
    drill = await small_drill(OPERATIONS[operation][0], etcd_version=OLD_ETCD, **LAYOUTS[layout])
    drill.settings["policy"]["soak"]["etcd"] = 2
    if layout in IN_GROUPS and operation == "upgrade":
        assert await drill.pawl("check waive PAWL-G008 '*' --reason tested") == 0
    if operation == "repair":
        drill.crash(API, "cp-1")
        await drill.wait(120)
    return drill


@pytest.mark.parametrize("case", sampled(cases(), *SAMPLE))
@virtual
async def test_false_evidence_does_no_harm(case: str) -> None:
    layout, operation, name, mode, fault, onset = case.split("-")
    source = name.rstrip("123")
    previous, target, line = OPERATIONS[operation]
    drill = await prepared_drill(layout, operation)
    world, referee = drill.world, Referee(drill.world)
    evidence = FalseEvidence(world, source, mode, hosts_of(world, source, name[len(source) :]))
    lost = ["worker-2"] if source in ("nodes", "watch") else hosts_of(world, source, "3")

    def begin() -> None:
        evidence.begin()
        referee.power_off([name for name in lost if name in world.hosts and fault == "fault"])

    def begin_if_due(verb: str, target: str) -> None:
        World.changed(world, verb, target)
        if verb in (ONSETS | MEMBERSHIP_ONSETS)[onset] and not evidence.begun.is_set():
            begin()

    vars(world)["changed"] = begin_if_due
    if onset == "start":
        begin()
        await drill.wait(120)
    with evidence.installed():
        async with asyncio.timeout(MAX_SECONDS):
            code = await run_with_waivers(drill, line)

    assert evidence.begun.is_set() or code != DONE
    assert referee.outages == []
    assert unannounced_violations(drill, evidence) == []
    assert "restore a snapshot" not in drill.out
    if code == DONE:
        assert runs_everywhere(drill, target)
        assert is_in_service(world)
        assert operation in ("rollback", "repair") or set(drill.versions("etcd")) == {NEW_ETCD}
    if source == "ssh":  # Only the host's watchdog can start a component.
        await drill.wait(ENABLE_AFTER_SECONDS)
    assert stopped_components(world) == []
    if (runs_everywhere(drill, target) and code in (DONE, FINDINGS)) or not world.changes:
        return

    world.violations.clear()  # `follow_advice` checks the later ones.
    for host in list(world.hosts.values()):
        if not host.up and host.name in lost:
            world.boot(host.name)
    await drill.wait(120)
    # A refusal asks for the fault to be fixed, and for the command to be repeated.
    output = drill.out.replace("`pawl status`", "")  # It only helps to find the fault.
    advice = line if code in (REFUSED, INCOMPLETE) else first_advice(output)
    if advice.startswith("rollback") and "--only" in advice:
        # A partial rollback reaches neither version everywhere, and the cause is fixed by now.
        advice = first_advice(output.rpartition("To continue instead")[2].rpartition(", then")[2])
    goal = previous if advice.startswith("rollback") and line != ROLL_BACK else target
    await follow_advice(
        drill, advice, lambda: runs_everywhere(drill, goal) and is_in_service(world)
    )
    assert referee.outages == []


@virtual
async def test_refusal_after_a_repair_names_the_changed_host() -> None:
    drill = await prepared_drill("units", "patch")
    drill.crash(API, "cp-1")
    drill.world.on("after", "start", f"cp-1/{API}", lambda world: world.power_off("worker-2"))
    await drill.wait(120)

    assert await drill.pawl(f"upgrade --to {PATCH} --etcd keep --yes") != 0

    assert "Refused. This command has already changed cp-1 (plan " in drill.out
    assert "nothing was changed" not in drill.out.lower()
