"""Run a plan against a simulated copy of an observed cluster, for `pawl run --dry-run`.

A dry run uses the same runner, decisions, executors and fence as a real run; only the ports are
simulated. Its output therefore shows what a real run would do to a cluster in this state. It cannot
predict problems that the model lacks, such as a slow disk or a missing image. The copy has no pods,
because the observed state does not contain them. The plan predicts the drains from the real ones.
"""

from collections.abc import Callable, Collection
from functools import partial

from msgspec.structs import replace

import pawl.core.steps
from pawl.core.decision.dead_workers import exclusion
from pawl.core.engine.runner import Runner
from pawl.core.model.actions import ApplyCrds, InstallAddOn, PublishTemplate
from pawl.core.model.binaries import Binaries, HostComponent, approved_checksums
from pawl.core.model.events import Approved, Quarantined, RunEnded
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Group
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor
from pawl.core.scheduling.scheduling import OVERRIDE_APPROVAL
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.etcd import Member
from pawl.simulator.group import SimGroup
from pawl.simulator.kubernetes.objects import SimNode
from pawl.simulator.kubernetes.rollout import SimAddOn
from pawl.simulator.machine import SimHost, Unit, release_checksums
from pawl.simulator.virtual import EPOCH, run_virtual
from pawl.simulator.world import World
from pawl.simulator.world_state import BalancerEntry, Change

RUN = "dry-run"


def simulate_cluster(
    state: ClusterState, config: Config, binaries: Collection[Binaries] = ()
) -> SimCluster:
    """Return a simulated copy of the cluster, with the files whose checksums are in the plan.

    Must be called inside a virtual loop.
    """
    cluster = SimCluster(etcd=0, control_planes=0, workers=0)
    cluster.config = replace(config, policy=replace(config.policy, approvals=()))
    world = cluster.world
    world.uid = state.uid
    if state.kubeadm:
        world.kubeadm_config, world.kubeadm_settings = state.kubeadm.version, state.kubeadm
    world.has_balancer = config.load_balancer is not None and bool(state.balancer)
    for row in binaries:
        if row.released:
            key = (row.component, row.version, row.architecture or "")
            world.releases[key] = world.releases.get(key, {}) | row.files
    for host in state.hosts:
        copy = SimHost(
            name=host.name,
            address=host.address,
            roles=host.roles,
            pool=host.pool,
            up=host.reachable,
            machine_id=host.machine_id,
            boot_id=host.boot_id,
            awaits_reboot=host.awaits_reboot,
            hostname=host.hostname,
            current={i.component: i.selected_version for i in host.installed if i.selected_version},
            flags={i.component: i.flags for i in host.installed},
            grace={i.component: i.grace for i in host.installed if i.grace is not None},
            pods=tuple(i.component for i in host.installed if i.pod),
            api_server_urls=host.api_server_urls,
            architecture=host.architecture,
            package_sources=dict(host.package_sources),
        )
        for installed in host.installed:
            component, version = installed.component, installed.selected_version
            if not version:
                continue
            staged = copy.staged.setdefault(component, {})
            for name in {version, *installed.staged}:
                install = HostComponent(host=host.name, component=component, version=name)
                staged[name] = approved_checksums(binaries, install) or release_checksums(
                    component, name
                )
            unit = copy.units.setdefault(component, Unit())
            if installed.state in ("", "up"):
                unit.state = "up"
                unit.version = installed.version
                unit.checksum = copy.staged_checksum(component, unit.version)
                unit.flags, unit.grace = installed.flags, installed.grace
                unit.ready_at = EPOCH - 3600.0
        world.hosts[host.name] = copy
    for group in state.groups:
        _copy_group(cluster, group, state)
    for member in state.members:
        world.etcd.members[member.host] = Member(host=member.host, member_id=member.member_id)
        if member.cluster_version:
            world.etcd.cluster = world.etcd.storage = Minor.parse(member.cluster_version)
        if member.leader:
            world.etcd.leader = member.host
    for entry in state.balancer:
        world.balancer[entry.host or entry.name] = BalancerEntry(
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
            containerd=state.installed(node.host or node.name, "containerd").running_version,
            taints=list(node.taints),
            unschedulable=node.unschedulable,
            cordoned_by=node.cordoned_by,
            zone=node.zone,
        )
    for add_on in state.add_ons:
        world.add_ons[add_on.workload] = SimAddOn(
            add_on.workload, add_on.images, add_on.externally_managed, instances=add_on.instances
        )
        if helm := add_on.helm:  # Without an owner, the simulation needs no Git commit.
            simulated = world.add_ons[add_on.workload]
            simulated.helm = replace(helm, owner="", status="deployed")
            simulated.images = (("chart", f"chart:{helm.version}"),)
    world.settle()
    world.violations.clear()
    return cluster


def _copy_group(cluster: SimCluster, group: Group, state: ClusterState) -> None:
    """Add a group, and start the components that its machines report through the APIs."""
    world, version, components = cluster.world, "", {machines.COMPONENTS[group.role]}
    members = [m for m in group.active if m.name in world.hosts]
    stacked: tuple[str, ...] = ()
    for machine in members:
        host, node = world.hosts[machine.name], state.node_on(machine.name)
        host.up, host.group, host.machine_id = True, group.name, machine.id
        host.flags.clear()  # The flags in the template are unknown, so a dry run compares none.
        running = machines.running_version(state, group.role, host.name)
        components |= {c.component for c in state.controllers if c.host == host.name}
        components |= {"kubelet"} if node else set()
        for component in components if running else ():
            cluster.run_component(host, component, running)
        if group.role == "control-plane" and (member := state.member(host.name)):
            cluster.run_component(host, "etcd", member.version or "")
            stacked = ("etcd",)
        version = running or version
    world.groups[group.name] = SimGroup(
        name=group.name,
        role=group.role,
        version=version,
        components=(*stacked, *sorted(components)),
        size=len(members),
        identity=group.identity,
        can_surge=group.can_surge,
        revisions={m.name: int(not m.outdated) for m in members},
    )


def _with_publish_commands(plan: Plan, config: Config) -> tuple[Plan, Config]:
    """Give every group a publish command, so that the simulation needs no operator."""
    command = ("publish",)
    steps = (
        replace(s, action=replace(s.action, command=command))
        if isinstance(s.action, PublishTemplate)
        else s
        for s in plan.steps
    )
    groups = tuple(replace(g, publish=command) for g in config.groups)
    return replace(plan, steps=tuple(steps)), replace(config, groups=groups)


def prepare_run(
    plan: Plan, state: ClusterState, config: Config
) -> tuple[World, SimSession, Callable[[], Runner]]:
    """Return a simulated copy of the cluster, a session for it, and a function that creates the
    plan's runner. Must be called inside a virtual loop."""
    plan, config = _with_publish_commands(plan, config)
    # The simulated workers would be healthy, so those that a run leaves out are omitted.
    excluded = exclusion(plan, RunState(), state, config.policy)
    cluster = simulate_cluster(excluded.apply(state), config, plan.binaries)
    for action in (s.action for s in plan.steps if isinstance(s.action, InstallAddOn)):
        if (found := cluster.world.add_ons.get(action.workload)) and (helm := found.helm):
            found.helm = replace(helm, charts=(helm.charts or {}) | action.charts)
    for update in (s.action for s in plan.steps if isinstance(s.action, ApplyCrds)):
        if found := cluster.world.add_ons.get(update.workload):
            found.chart_crds[update.chart] = update.names
    for name in sorted({OVERRIDE_APPROVAL, *(s.approval for s in plan.steps if s.approval)}):
        # A real run would wait here for an operator's approval or a maintenance window.
        given = Approved(at=EPOCH, run=RUN, digest=plan.digest, name=name, by=RUN)
        cluster.journal.append(given)
    for w in (w for w in excluded.unavailable if w.node in plan.source.cordoned):
        why = f"It {w.problem}."
        cluster.journal.append(
            Quarantined(at=EPOCH, run=RUN, step="", node=w.node, host=w.host, why=why)
        )
    session = cluster.session(RUN)
    runner = partial(
        Runner,
        executor=pawl.core.steps,
        ports=session,
        plan=plan,
        run=RUN,
        holder=RUN,
        known_dead=lambda _: True,
        lock=cluster.lock,
    )
    return cluster.world, session, runner


def simulate_run(
    plan: Plan, state: ClusterState, config: Config
) -> tuple[RunEnded, tuple[Change, ...], tuple[str, ...]]:
    """Run the plan in the simulator. Returns its outcome, changes and invariant violations."""

    async def run() -> tuple[RunEnded, tuple[Change, ...], tuple[str, ...]]:
        world, _, runner = prepare_run(plan, state, config)
        return await runner().run(), tuple(world.changes), tuple(world.violations)

    return run_virtual(run())
