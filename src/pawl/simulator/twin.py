"""A simulated twin of an observed cluster: the recording target of a dry run.

The dry run takes the same path as a run (runner, decision, executors, guard), only its ports lead
into this twin. So plan and run cannot drift apart, and what it prints is what a run would do to a
cluster in this state. It is a model: it knows no disk that is slow and no image that is missing.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

import pawl.steps
from pawl.engine.runner import Runner
from pawl.model.binaries import Binaries, Place, approved
from pawl.model.events import Approved, RunEnded
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Plan
from pawl.model.settings.config import Config
from pawl.model.version import Minor
from pawl.rules.hours import NOW
from pawl.simulator.cluster import SimCluster
from pawl.simulator.etcd import Member
from pawl.simulator.kubernetes.pods import Deployment, SimNode
from pawl.simulator.kubernetes.rollout import SimAddOn
from pawl.simulator.machine import SimHost, Unit, release
from pawl.simulator.virtual import EPOCH, run_virtual
from pawl.simulator.world import Change, Entry

RUN = "dry-run"


def twin(state: ClusterState, config: Config, binaries: Collection[Binaries] = ()) -> SimCluster:
    """Return a simulated copy of the cluster, with the files that a plan knows.

    Must be called inside a virtual loop.
    """
    cluster = SimCluster(etcd=0, control_planes=0, workers=0)
    cluster.config = replace(config, policy=replace(config.policy, approvals=()))
    world = cluster.world
    world.has_balancer = config.load_balancer is not None and bool(state.balancer)
    world.machines_provider = config.machines.provider != "none"
    for row in binaries:
        if row.released:
            world.releases[row.component, row.version, row.processor or ""] = row.files
    for host in state.hosts:
        copy = SimHost(
            name=host.name,
            address=host.address,
            roles=host.roles,
            pool=host.pool,
            up=host.reachable,
            machine_id=host.machine_id,
            boot_id=host.boot_id,
            hostname=host.hostname,
            current={i.component: i.chosen for i in host.installed if i.chosen},
            flags={i.component: i.flags for i in host.installed},
            grace={i.component: i.grace for i in host.installed if i.grace is not None},
            pods=tuple(i.component for i in host.installed if i.pod),
            asks=host.asks,
            processor=host.processor,
        )
        for it in host.installed:
            component, version = it.component, it.chosen
            if not version:
                continue
            lying = copy.staged.setdefault(component, {})
            for name in {version, *it.ready}:
                place = Place(host=host.name, component=component, version=name)
                lying[name] = approved(binaries, place) or release(component, name)
            unit = copy.units.setdefault(component, Unit())
            if it.state in ("", "up"):
                unit.state = "up"
                unit.version = it.version
                unit.program = copy.lies(component, unit.version)
                unit.flags, unit.grace = it.flags, it.grace
                unit.ready_at = EPOCH - 3600.0
        world.hosts[host.name] = copy
    for member in state.members:
        world.etcd.members[member.host] = Member(host=member.host, member_id=member.member_id)
        if member.cluster_version:
            world.etcd.cluster = world.etcd.storage = Minor.parse(member.cluster_version)
        if member.leader:
            world.etcd.leader = member.host
    for entry in state.balancer:
        world.balancer[entry.host or entry.name] = Entry(
            host=entry.host or entry.name, admin="ready" if entry.admin == "ready" else "drain"
        )
    if config.load_balancer is not None:
        world.balancer_host = config.load_balancer.host
    for node in state.nodes:
        world.nodes[node.name] = SimNode(
            name=node.name,
            host=node.host or node.name,
            kubelet=node.kubelet or "",
            kube_proxy=node.kube_proxy or "",
            taints=list(node.taints),
            unschedulable=node.unschedulable,
            cordoned_by=node.cordoned_by,
        )
    for add_on in state.add_ons:
        world.add_ons[add_on.workload] = SimAddOn(
            add_on.workload, add_on.images, add_on.kept_by_others
        )
    world.pods.deployments.extend(
        Deployment(
            namespace=b.namespace, name=b.name, replicas=b.expected, minimum=b.desired_healthy
        )
        for b in state.budgets
    )
    world.settle()
    for pod in world.pods.pods.values():
        pod.ready_at = EPOCH
    world.violations.clear()
    return cluster


def rehearse(
    plan: Plan, state: ClusterState, config: Config
) -> tuple[RunEnded, tuple[Change, ...], tuple[str, ...]]:
    """Run the plan against a twin; returns how it ended, what it changed, invariants it broke."""

    async def go() -> tuple[RunEnded, tuple[Change, ...], tuple[str, ...]]:
        cluster = twin(state, config, plan.binaries)
        for name in sorted({NOW, *(s.approval for s in plan.steps if s.approval)}):
            # Nobody is there to give it; a run would wait here for a person, or for its window.
            given = Approved(at=EPOCH, run=RUN, digest=plan.digest, name=name, by=RUN)
            cluster.journal.append(given)
        runner = Runner(
            executor=pawl.steps,
            tools=cluster.session("rehearsal"),
            plan=plan,
            run=RUN,
            holder="rehearsal",
            known_dead=lambda _: True,
            lock=cluster.lock,
        )
        ended = await runner.run()
        return ended, tuple(cluster.world.changes), tuple(cluster.world.violations)

    return run_virtual(go())
