"""The new version breaks a component, and pawl's advice leads back to a healthy cluster.

docs/how-to/repair.md lists the states that need a manual repair, with their reasons. They are
tested in tests/safety.
"""

from __future__ import annotations

from itertools import product
from math import inf
from typing import Any

import pytest

from pawl.core.model.kube.facts import AdmissionWebhook
from pawl.simulator.group import FAILED_PLAN
from pawl.simulator.kubernetes.pods import Deployment
from support.sampling import sampled
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.harness import virtual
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
}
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
            if is_hung and layout == "kubeadm":
                continue  # The liveness probe turns this into a crash loop.
            if is_hung and layout == "units" and count < 3:
                continue  # Another instance leads, and pawl observes only the process.
            # There are two workers. A soak has two new etcd members, or one new group machine.
            most = 2 if component in ("kubelet", "etcd") else 3
            if count <= (1 if (layout, phase, component) == ("groups", "soak", "api") else most):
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
        else:
            drill.world.never_ready.add((f"{component}@{name}", unit.version))
            drill.world.excused.add(name)
            unit.ready_at = inf


@pytest.mark.parametrize("case", sampled(cases(), "units-api-2-soak-crash"))
@virtual
async def test_following_the_first_advice_repairs_the_cluster(case: str) -> None:
    layout, name, count, phase, fault = case.split("-")
    component, line = COMPONENTS[name], ROLL_BACK
    drill = await small_drill(NEW if phase == "external" else OLD, **LAYOUTS[layout])

    def is_due() -> bool:
        if phase == "nodes":
            return bool(upgraded_hosts(drill, "kubelet"))
        needed = 2 if name == "etcd" else 1 if layout == "groups" else 3
        return len(upgraded_hosts(drill, component)) >= needed

    if phase == "external":
        inject(drill, component, int(count), fault)
    else:
        if layout == "groups":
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
    has_deleted_all_nodes = (layout, name, count) == ("groups", "kubelet", "2")  # As advised.
    assert drill.world.pods.lowest["web"] > 0 or has_deleted_all_nodes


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
        if layout == "groups":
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
        group.revision += 1  # The operator fixes the template.
    group.boots = True
    wanted = new if direction == "resume" else old

    def is_recovered() -> bool:
        versions = drill.versions("etcd" if role == "etcd" else "kubelet")
        return set(versions) == {wanted} and all(h.up for h in drill.world.hosts.values())

    await follow_advice(drill, line, is_recovered)
