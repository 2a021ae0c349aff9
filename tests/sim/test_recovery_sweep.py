"""A version or another cause breaks a component, and pawl's advice leads back to a healthy cluster.

docs/how-to/repair.md lists the states that need a manual repair, with their reasons. They are
tested in tests/safety.
"""

import shutil
from collections.abc import Sequence
from itertools import product
from math import inf
from typing import Any

import pytest

from pawl.cli import exit_codes
from pawl.core.model.kube.facts import AdmissionWebhook
from pawl.core.rules.diagnosis import diagnose
from pawl.simulator.group import FAILED_PLAN
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.sampling import sampled
from support.sim.drill import API, CONTROL_PLANE, NEW, OLD, Drill
from support.sim.errors import with_remote_kubelets
from support.sim.groups import edit_template
from support.sim.harness import Crash, virtual
from support.sim.recovery import (
    ROLL_BACK,
    first_advice,
    follow_advice,
    runs_everywhere,
    small_drill,
)

LAYOUTS: dict[str, dict[str, Any]] = {
    "kubeadm": {},
    "units": {"kubeadm": False},
    "groups": {"groups": ("etcd", "control-plane", "worker")},
    "stacked": {"groups": ("control-plane", "worker"), "kubeadm": True},
}
IN_GROUPS = ("groups", "stacked")
COMPONENTS = {
    "api": API,
    "manager": "kube-controller-manager",
    "scheduler": "kube-scheduler",
    "kubelet": "kubelet",
    "etcd": "etcd",
}
PHASES = {
    "soak": ("api", "etcd"),
    "nodes": ("api", "manager"),
    "external": ("api", "manager", "scheduler", "kubelet"),
}
"""The components that fail in the first soak, in the drains, or after another tool's upgrade."""
NEW_ETCD = "3.6.14"


def cases() -> list[str]:
    found = []
    for layout, phase, fault, count in product(LAYOUTS, PHASES, ("crash", "unready"), (1, 2, 3)):
        for component in PHASES[phase]:
            is_hung = (phase, fault, component) == ("nodes", "unready", "manager")
            if is_hung and layout in ("kubeadm", "stacked"):
                continue  # The liveness probe turns this into a crash loop.
            if is_hung and layout == "units" and count < 3:
                continue  # Another instance leads, and pawl observes only the process.
            # There are two workers. A soak has two new etcd members, or one new group machine.
            most = 2 if component in ("kubelet", "etcd") else 3
            most = 1 if layout in IN_GROUPS and (phase, component) == ("soak", "api") else most
            # `kubeadm join` needs the API and etcd's quorum, so their loss needs a manual repair.
            most -= layout == "stacked" and (component, most) in (("api", 3), ("etcd", 2))
            if count <= most:
                found.append(f"{layout}-{component}-{count}-{phase}-{fault}")
    return found


def upgraded_hosts(drill: Drill, component: str) -> list[str]:
    return [
        name
        for name, host in drill.world.hosts.items()
        if drill.world.runs(name, component) and host.units[component].version in (NEW, NEW_ETCD)
        if component != "kubelet" or host.roles == ("worker",)
    ]


def inject(drill: Drill, component: str, count: int, fault: str) -> None:
    hosts = upgraded_hosts(drill, component)[:count]
    assert len(hosts) == count
    for name in hosts:
        unit = drill.world.hosts[name].units[component]
        if fault == "crash":
            drill.crash(component, name)
        elif fault == "flap":
            drill.flap(component, name)
        else:
            drill.world.never_ready.add((f"{component}@{name}", unit.version))
            drill.world.excused.add(name)
            unit.ready_at = inf


@pytest.mark.parametrize(
    "case", sampled(cases(), "units-api-2-soak-crash", "stacked-etcd-1-soak-crash")
)
@virtual
async def test_following_the_first_advice_repairs_the_cluster(case: str) -> None:
    layout, name, count, phase, fault = case.split("-")
    component, line = COMPONENTS[name], ROLL_BACK
    drill = await small_drill(NEW if phase == "external" else OLD, **LAYOUTS[layout])

    def is_due() -> bool:
        if phase == "nodes":
            return bool(upgraded_hosts(drill, "kubelet"))
        needed = 2 if name == "etcd" else 1 if layout in IN_GROUPS else 3
        return len(upgraded_hosts(drill, component)) >= needed

    if phase == "external":
        inject(drill, component, int(count), fault)
    else:
        if layout in IN_GROUPS:
            assert await drill.pawl("check waive PAWL-G008 '*' --reason tested") == 0
        soaks = drill.settings["policy"]["soak"]
        soaks.update({"node": 90} if phase == "nodes" else {"control_plane": 180, "etcd": 90})
        drill.once(is_due, lambda: inject(drill, component, int(count), fault), 30)
        target = f"--etcd {NEW_ETCD}" if name == "etcd" else f"--to {NEW} --etcd keep"
        assert await drill.pawl(f"upgrade {target} --yes") != 0
        assert "down" in drill.versions(component)
        line = first_advice(drill.out)
        soaks.update(control_plane=2, etcd=2)
    await drill.wait(120)
    await follow_advice(drill, line, lambda: runs_everywhere(drill))
    has_deleted_all_nodes = layout in IN_GROUPS and (name, count) == ("kubelet", "2")  # As advised.
    assert drill.world.pods.lowest["web"] > 0 or has_deleted_all_nodes


IN_PLACE = ("kubeadm", "units")
SCHEDULER = COMPONENTS["scheduler"]
POLICY, PEER_KEY = "/etc/kubernetes/audit/policy.yaml", "/etc/kubernetes/pki/etcd/peer.key"
CERTIFICATE = "/etc/kubernetes/pki/apiserver-etcd-client.crt"


def first_cause(drill: Drill) -> tuple[str, str]:
    cause = diagnose(drill.cluster.state())[0]
    return cause.component, cause.version


def changed_versions(drill: Drill) -> list[str]:
    return [change.target for change in drill.world.changes if change.verb == "switch"]


def selected(drill: Drill, component: str = API) -> list[str]:
    return [h.current[component] for h in drill.world.hosts.values() if component in h.current]


def break_both_versions(drill: Drill, *hosts: str) -> None:
    """Make the API servers crash for a reason that pawl cannot find on their hosts."""
    drill.crash(API, *hosts)
    drill.world.crashing.update((f"{API}@{host}", OLD) for host in hosts)


def fix_both_versions(drill: Drill, *hosts: str) -> None:
    """End the fault, and restart the API server on these hosts. The others stay in a back-off."""
    drill.world.crashing.clear()
    for host in (drill.world.hosts[name] for name in hosts):
        drill.world.retry(host, API, host.units[API].since)


def cases_of(*dimensions: tuple[str, ...]) -> list[str]:
    return ["-".join(case) for case in product(*dimensions)]


@pytest.mark.parametrize(
    "case", sampled(cases_of(IN_PLACE, ("file", "half", "certificate")), "kubeadm-certificate")
)
@virtual
async def test_no_version_changes_for_a_cause_that_pawl_can_find(case: str) -> None:
    layout, fault = case.split("-")
    drill = await small_drill(**LAYOUTS[layout])
    if fault == "certificate":
        break_both_versions(drill, *CONTROL_PLANE)
        for name in CONTROL_PLANE:
            drill.world.hosts[name].certificates[CERTIFICATE] = drill.world.now - 3600
    else:
        drill.remove_file(POLICY, API, *CONTROL_PLANE)
    await drill.wait(120)
    if fault == "half":  # The server that works again has still crashed recently.
        drill.restore_file(POLICY, "cp-1")
        await drill.wait(20)
    assert first_cause(drill) == (API, "is-not")
    assert await drill.pawl(ROLL_BACK) == exit_codes.REFUSED
    assert "check waive" not in drill.out
    assert changed_versions(drill) == []


@pytest.mark.parametrize(
    "case", sampled(cases_of(IN_PLACE, ("restarted", "backoff")), "kubeadm-backoff")
)
@virtual
async def test_repair_that_cannot_help_is_undone_and_does_not_continue(case: str) -> None:
    layout, after_fix = case.split("-")
    drill = await small_drill(**LAYOUTS[layout])
    break_both_versions(drill, *CONTROL_PLANE)
    await drill.wait(120)
    assert first_cause(drill) == (API, "may-be")
    assert await drill.pawl(ROLL_BACK) != 0
    assert f"restored {API} {NEW} on cp-1" in " ".join(drill.out.split())
    assert (selected(drill), first_advice(drill.out)) == ([NEW] * 3, "run")
    fix_both_versions(drill, *(CONTROL_PLANE if after_fix == "restarted" else ()))
    await drill.wait(20)
    assert await drill.pawl("run") == exit_codes.REFUSED
    assert runs_everywhere(drill, NEW)
    assert first_advice(drill.out) == "status"


@pytest.mark.parametrize(
    "case", sampled(cases_of(IN_PLACE, ("1", "3", "only"), ("up", "down")), "kubeadm-3-up")
)
@virtual
async def test_one_command_repairs_flapping_api_servers(case: str) -> None:
    layout, count, moment = case.split("-")
    shape = {"control_planes": 1, "etcd": 1} if count == "only" else {}
    drill = await small_drill(**LAYOUTS[layout], **shape)
    hosts = CONTROL_PLANE[: 3 if count == "3" else 1]
    drill.flap(API, *hosts)
    await drill.wait(100)
    while drill.world.runs("cp-1", API) != (moment == "up"):
        await drill.wait(1)
    assert first_cause(drill)[0] == API
    serving: list[list[str]] = []
    drill.world.on("before", "stop", f"cp-1/{API}", lambda _: serving.append(drill.serves()))
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))
    assert drill.log == [f"{ROLL_BACK} = 0"]
    assert count != "only" or serving == [[]], "the last serving API server was stopped"


@pytest.mark.full
@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize("layout", IN_PLACE)
@virtual
async def test_one_command_repairs_flapping_etcd_members(layout: str, count: int) -> None:
    drill = await small_drill(etcd_version=NEW_ETCD, **LAYOUTS[layout])
    inject(drill, "etcd", count, "flap")
    await drill.wait(115)
    assert first_cause(drill)[0] == "etcd"
    line = "rollback --etcd 3.6.13 --yes"
    await follow_advice(drill, line, lambda: drill.versions("etcd") == ["3.6.13"] * 3)
    assert len(drill.log) == 1


@pytest.mark.full
@pytest.mark.parametrize("layout", IN_PLACE)
@virtual
async def test_unrelated_fault_does_not_delay_the_repairs(layout: str) -> None:
    drill = await small_drill(**LAYOUTS[layout])
    member = list(drill.world.etcd.members)[-1]
    drill.crash(SCHEDULER, *CONTROL_PLANE)
    drill.crash("kubelet", "worker-1")
    drill.remove_file(PEER_KEY, "etcd", member)
    await drill.wait(120)
    assert first_cause(drill) == ("etcd", "is-not")
    began = drill.world.now
    assert await drill.pawl(ROLL_BACK) == exit_codes.REFUSED
    assert drill.versions(SCHEDULER)[:2] == [OLD, OLD]
    assert drill.world.runs("worker-1", "kubelet")
    assert await drill.pawl(f"{ROLL_BACK} --node worker-2") == exit_codes.FINDINGS  # etcd is down
    assert drill.world.now - began < 180
    drill.restore_file(PEER_KEY, member)
    await drill.wait(300)
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))


@pytest.mark.full
@pytest.mark.parametrize("other", ["unknown", "edited", "stopped", "copy"])
@virtual
async def test_one_odd_host_does_not_prevent_the_repair_of_the_others(other: str) -> None:
    """cp-1 has a second fault, or someone has begun to fix it by hand."""
    drill = await small_drill()
    host = drill.world.hosts["cp-1"]
    drill.crash(API, *CONTROL_PLANE)
    if other == "unknown":
        break_both_versions(drill, "cp-1")
    elif other == "edited":
        drill.cluster.run_component(host, API, OLD)
    elif other == "stopped":
        drill.world.stop(host, API)
    else:
        drill.copy_manifest(API, "cp-1", OLD)
    await drill.wait(120)
    assert (first_cause(drill) == (API, "is-not")) == (other == "copy")
    await drill.pawl(ROLL_BACK)
    if other == "unknown":
        await drill.pawl(first_advice(drill.out.rpartition("regardless")[2]))
    assert drill.versions(API)[1:] == [OLD, OLD]
    if other == "unknown":
        assert selected(drill)[0] == NEW
        drill.world.crashing.discard((f"{API}@cp-1", OLD))
    elif other == "copy":
        drill.remove_manifest_copy(API, "cp-1")
        await drill.wait(20)
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))


DURING = cases_of(
    IN_PLACE,
    ("api-crash-3", "api-unready-2", "api-flap-3", "kubelet-crash-1"),
    ("controllers", "drain"),
)


@pytest.mark.parametrize("case", sampled(DURING, "kubeadm-api-unready-2-drain"))
@virtual
async def test_fault_during_a_rollback_is_repaired_under_its_approval(case: str) -> None:
    layout, name, fault, count, moment = case.split("-")
    drill = await small_drill(**LAYOUTS[layout])

    def is_due() -> bool:
        if moment == "drain":
            return any(node.unschedulable for node in drill.world.nodes.values())
        return OLD in drill.versions(SCHEDULER)

    drill.once(is_due, lambda: inject(drill, COMPONENTS[name], int(count), fault))
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))
    assert len(drill.log) == 1
    assert drill.world.pods.lowest["web"] > 0


@pytest.mark.full
@pytest.mark.parametrize("phase", ["nodes", "external"])
@pytest.mark.parametrize("fault", ["webhook", "aggregated-api"])
@pytest.mark.parametrize("layout", LAYOUTS)
@virtual
async def test_following_the_first_advice_repairs_an_api_extension(
    layout: str, fault: str, phase: str
) -> None:
    drill = await small_drill(NEW if phase == "external" else OLD, **LAYOUTS[layout])
    world, backend = drill.world, Deployment("policy", "hook", 2, service=True)
    drill.deploy(backend)
    await drill.wait(600)

    def break_backend() -> None:
        backend.breaks_on = "1.34"
        if fault == "webhook":
            hook = AdmissionWebhook(name="p", service="policy/hook", pods=True, resources=("pods",))
            world.pods.webhooks = (hook,)
            drill.rejects_pods = lambda: bool(world.pods.webhooks) and "1.33" not in drill.serves()
        else:
            world.api_services["v1beta1.metrics.k8s.io"] = "MissingEndpoints"
            drill.once(lambda: "1.33" in drill.serves(), world.api_services.clear)
        world.settle()

    line = ROLL_BACK
    if phase == "external":
        break_backend()
    else:
        if layout in IN_GROUPS:
            assert await drill.pawl("check waive PAWL-G008 '*' --reason tested") == 0
        drill.settings["policy"]["soak"]["node"] = 180
        drill.once(lambda: upgraded_hosts(drill, "kubelet"), break_backend, 60)
        assert await drill.pawl(f"upgrade --to {NEW} --etcd keep --yes") != 0
        line = first_advice(drill.out)
    assert world.pods.serving(backend) == 0
    await follow_advice(drill, line, lambda: world.pods.serving(backend) == 2)
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))
    assert world.pods.lowest["web"] > 0


TERRAFORM_CASES = [
    "/".join(case)
    for case in product(
        LAYOUTS["groups"]["groups"], ("boot", "plan", "boot+plan"), ("resume", "rollback")
    )
]


@pytest.mark.parametrize("case", sampled(TERRAFORM_CASES, "etcd/boot+plan/rollback"))
@virtual
async def test_advice_recovers_from_a_dead_successor_and_a_failing_terraform(case: str) -> None:
    role, faults, direction = case.split("/")
    drill = await small_drill(OLD, groups=LAYOUTS["groups"]["groups"])
    drill.settings["policy"]["timeouts"] |= {"machine_ready": 120}
    group = next(g for g in drill.world.groups.values() if g.role == role)
    group.can_surge, group.settings, group.boots = False, {}, "boot" not in faults
    for name in group.revisions:  # As with Terraform, each new machine takes the old one's name.
        drill.world.hosts[name].machine_id = f"{name}-first"
    drill.once(lambda: group.launches, lambda: setattr(group, "can_plan", "plan" not in faults))
    old, new = group.version, NEW_ETCD if role == "etcd" else "1.33.9"
    target = f"--etcd {new}" if role == "etcd" else f"--to {new} --etcd keep"
    assert await drill.pawl(f"upgrade {target} --yes") != 0
    assert group.launches == 1

    def next_command() -> str:
        return first_advice(drill.out.rpartition("Next: ")[2])

    line = next_command() if direction == "resume" else "rollback --yes"
    if not group.can_plan:
        await drill.pawl("status")
        assert FAILED_PLAN.message in " ".join(drill.out.split())
        assert await drill.pawl(line) != 0
        assert FAILED_PLAN.remedy in " ".join(drill.out.split())
        assert group.launches == 1
        line, group.can_plan = next_command(), True
    if not group.boots and direction == "resume":
        edit_template(group)
    group.boots = True
    wanted = new if direction == "resume" else old

    def is_recovered() -> bool:
        versions = drill.versions("etcd" if role == "etcd" else "kubelet")
        return set(versions) == {wanted} and all(h.up for h in drill.world.hosts.values())

    await follow_advice(drill, line, is_recovered)


STOCK, PATCH, MINOR = "3.5.21", "3.5.32", "3.6.11"
"""etcd as kubeadm installs it, the patch release that its next minor version needs, and that."""
UPGRADE = f"upgrade --to {NEW} --yes"
# cp-1 leads, so it gets both releases at its first stop. cp-3 is finalized first, and then cp-2.
KILLS = {
    "first-patch": [("switch", f"cp-2/etcd to {PATCH}")],
    "stopped": [("stop", "cp-1/etcd")],
    "patch-selected": [("switch", f"cp-1/etcd to {PATCH}")],
    "patch-started": [("start", "cp-1/etcd")],
    "minor-selected": [("switch", f"cp-1/etcd to {MINOR}")],
    "minor-started": [("switch", f"cp-1/etcd to {MINOR}"), ("start", "cp-1/etcd")],
    "second-selected": [("switch", f"cp-3/etcd to {MINOR}")],
    "last-stopped": [("switch", f"cp-3/etcd to {MINOR}"), ("stop", "cp-2/etcd")],
    "last-selected": [("switch", f"cp-2/etcd to {MINOR}")],
}
FAILED_STARTS = {
    "patch-fails": ("etcd@cp-1", PATCH),
    "minor-fails": ("etcd@cp-1", MINOR),
    "server-fails": (f"{API}@cp-1", NEW),
    "last-fails": ("etcd@cp-2", MINOR),
    "scheduler-fails": (f"{SCHEDULER}@cp-3", NEW),
}
LATE_CRASHES = {
    "minor-crashes": ("etcd", "cp-1"),
    "patch-crashes": ("etcd", "cp-2"),
    "server-crashes": (API, "cp-2"),
}
"""The components that fail in the soak."""
SHARED_STOPS = [
    f"{kubelets}/{fault}/{then}"
    for kubelets in ("local", "remote")  # A remote kubelet cannot share the finalization.
    for fault in (*KILLS, *FAILED_STARTS, *LATE_CRASHES)
    if kubelets == "local" or fault.startswith(("second", "last", "scheduler"))
    for then in ("resume", "abort", "elsewhere", "rollback", "rollback-elsewhere")
    if fault not in LATE_CRASHES or then.startswith("rollback")
]


def kill_after(world: World, operations: Sequence[tuple[str, str]]) -> None:
    """Kill pawl once these operations have happened in this order."""
    if not operations:
        raise Crash
    world.on("after", *operations[0], lambda _: kill_after(world, operations[1:]))


class MemberHistory:
    """The etcd releases that the members run, which is checked against etcd's upgrade rules."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._ran = {host: {STOCK} for host in world.etcd.members}
        self._selected = {host: {STOCK} for host in world.etcd.members}
        self._mixed_at = self._raised_at = inf
        self.broken_rules: set[str] = set()
        self._poll()

    def _poll(self) -> None:
        world, etcd = self._world, self._world.etcd
        running = {host: etcd.version(host) for host in etcd.up()}
        for host, selected in self._selected.items():
            selected.add(world.hosts[host].current["etcd"])
        for host, version in running.items():
            self._ran[host].add(version)
        if MINOR in running.values():
            self._mixed_at = min(self._mixed_at, world.now)
            # A member that returns from the minor version goes directly to its first release.
            kept = [v for host, v in running.items() if MINOR not in self._selected[host]]
            if STOCK in kept or not all(PATCH in ran for ran in self._ran.values()):
                self.broken_rules.add(f"a member lacks the patch release: {running}")
        if list(running.values()) == [MINOR] * len(self._ran):
            self._raised_at = min(self._raised_at, world.now)
        world.later(0.2, self._poll)

    def has_soak_and_snapshot(self, seconds: float) -> bool:
        """Return whether both came between the first and the last start of the minor version."""
        snapshots = (c.at for c in self._world.changes if c.verb == "snapshot")
        return any(self._mixed_at + seconds <= at < self._raised_at for at in snapshots)


@pytest.mark.parametrize(
    "case",
    sampled(SHARED_STOPS, "local/server-fails/rollback", "local/minor-selected/rollback"),
)
@virtual
async def test_advice_keeps_the_rules_of_etcd_releases_that_share_stops(case: str) -> None:
    kubelets, fault, then = case.split("/")
    drill = await small_drill(OLD, etcd_version=STOCK, workers=1)
    if kubelets == "remote":
        with_remote_kubelets(drill.cluster)
    world = drill.world
    world.etcd.lead("cp-1")
    history = MemberHistory(world)
    if fault in KILLS:
        kill_after(world, KILLS[fault])
        with pytest.RaisesGroup(Crash, flatten_subgroups=True, allow_unwrapped=True):
            await drill.pawl(UPGRADE)
    elif fault in FAILED_STARTS:
        world.crashing.add(FAILED_STARTS[fault])
        assert await drill.pawl(UPGRADE) != 0
        world.crashing.clear()
    else:
        drill.settings["policy"]["soak"]["etcd"] = 120
        drill.once(
            lambda: drill.versions(API) == [NEW] * 3, lambda: drill.crash(*LATE_CRASHES[fault]), 20
        )
        assert await drill.pawl(UPGRADE) != 0
    await drill.wait(30)  # The Lease expires, but no watchdog has started anything yet.

    def is_recovered() -> bool:
        if then.startswith("rollback"):
            return runs_everywhere(drill)
        return runs_everywhere(drill, NEW) and drill.versions("etcd") == [MINOR] * 3

    line = {"resume": "run", "rollback": "rollback --yes", "rollback-elsewhere": ROLL_BACK}.get(
        then, UPGRADE
    )
    if then == "abort":
        assert await drill.pawl("runs abort") == 0
        next(drill.workstation().rglob("lock")).unlink()  # It names this process, which is alive.
    elif then.endswith("elsewhere"):
        shutil.rmtree(drill.workstation())
        await drill.pawl(line)
        if "wait 3 minutes" in drill.out:
            await drill.wait(180)
    if not is_recovered():
        await follow_advice(drill, line, is_recovered)
    # While a member is down, no other one can stop, so its repair cannot wait for the newer member.
    assert history.broken_rules == set() or fault == "patch-crashes"
    assert MINOR not in drill.versions("etcd") or history.has_soak_and_snapshot(40)


HOP_KILLS = {
    "controllers": [("stop", f"cp-3/{SCHEDULER}")],  # in the first hop's finalization
    "canary": [("switch", f"cp-3/etcd to {MINOR}")],
}


@pytest.mark.full
@pytest.mark.parametrize("then", ["resume", "elsewhere", "rollback"])
@pytest.mark.parametrize("fault", HOP_KILLS)
@virtual
async def test_advice_keeps_the_rules_of_etcd_across_two_minor_versions(
    fault: str, then: str
) -> None:
    drill = await small_drill(OLD, etcd_version=STOCK, workers=1)
    drill.world.etcd.lead("cp-1")
    history, upgrade = MemberHistory(drill.world), f"upgrade --to 1.35.0 --etcd {MINOR} --yes"
    kill_after(drill.world, HOP_KILLS[fault])
    with pytest.RaisesGroup(Crash, flatten_subgroups=True, allow_unwrapped=True):
        await drill.pawl(upgrade)
    await drill.wait(180 if then == "elsewhere" else 30)
    if then == "elsewhere":
        shutil.rmtree(drill.workstation())
    line = {"resume": "run", "elsewhere": upgrade, "rollback": "rollback --yes"}[then]

    def is_recovered() -> bool:
        if then == "rollback":
            return drill.log[-1] == f"{line} = 0" and "down" not in drill.versions(API)
        return runs_everywhere(drill, "1.35.0") and drill.versions("etcd") == [MINOR] * 3

    await follow_advice(drill, line, is_recovered)
    assert history.broken_rules == set()
    assert MINOR not in drill.versions("etcd") or history.has_soak_and_snapshot(40)
