"""Simulated clusters that other tools have left partly upgraded, for the convergence sweep."""

import random

from msgspec.structs import replace

from pawl.core.engine.run_journal import RunListener
from pawl.core.model.actions import Finalization
from pawl.core.model.events import AnyEvent, StepDone
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS, at_release, name_of, release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import KubesprayConfig
from pawl.core.model.settings.layout import CONTROL_PLANE, BinaryConfig
from pawl.core.model.version import Minor
from pawl.core.rules import coredns
from pawl.core.rules.versions import running
from pawl.simulator.cluster import SimCluster
from pawl.simulator.hosts import coredns_of
from pawl.simulator.world import World
from support.sim.groups import POLICY, grouped

LAYOUTS = ("stacked", "external", "kubespray", "systemd", "groups", "kubeadm-groups")
OLD, NEW = "1.35.4", "1.36.2"
OLD_ETCD, NEW_ETCD = "3.5.33", "3.6.13"
RELEASES = (OLD, NEW, "1.35.3", "1.35.5", "1.36.1", "1.36.3")
ETCD_RELEASES = (OLD_ETCD, NEW_ETCD, "3.5.32", "3.5.34", "3.6.12", "3.6.14")
"""The old release, the new one, and an earlier and a later patch release of each."""
KUBEADM_STATE = ("kubeadm-config", *KUBEADM_ADD_ONS.values())


def uniform_cluster(layout: str, kubernetes: str = OLD, etcd: str = OLD_ETCD) -> SimCluster:
    """Return a cluster in one of the `LAYOUTS` in which all hosts run the same releases."""
    shape = {"kubernetes": kubernetes, "etcd_version": etcd, "workers": 2, "workloads": False}
    if layout == "groups":
        return grouped(elections=None, **shape)
    cluster = SimCluster(kubeadm=layout != "systemd", elections=None, policy=POLICY, **shape)
    world = cluster.world
    if layout == "kubeadm-groups":
        cluster.add_group("worker")
    if layout in ("external", "kubespray"):
        _run_etcd_as_units(cluster)
    if layout == "kubespray":
        world.add_ons[coredns.WORKLOAD].externally_managed = True
        binaries = {c: BinaryConfig(file=f"/usr/local/bin/{c}") for c in ("etcd", "kubelet")}
        layout_config = replace(cluster.config.layout, binaries=binaries)
        kubespray = KubesprayConfig(inventory="simulated")
        cluster.config = replace(cluster.config, layout=layout_config, kubespray=kubespray)
        for host in world.hosts.values():
            host.api_server_urls = dict.fromkeys(host.api_server_urls, "https://127.0.0.1:6443")
    return cluster


def _run_etcd_as_units(cluster: SimCluster) -> None:
    hosts = [cluster.world.hosts[name] for name in cluster.world.etcd.members]
    urls = ",".join(f"https://{host.address}:2379" for host in hosts)
    for host in hosts:
        host.pods = CONTROL_PLANE
        flags = (f"--etcd-servers={urls}",)
        host.flags["kube-apiserver"] = host.units["kube-apiserver"].flags = flags


def install(cluster: SimCluster, component: str, version: str, *hosts: str) -> None:
    """Change a component on these hosts, by default on all, as another tool would."""
    world = cluster.world
    for host in world.hosts.values():
        if component not in host.units or (hosts and host.name not in hosts):
            continue
        flags = host.flags.get(component, ())
        host.staged.pop(component, None)
        cluster.run_component(host, component, version)
        host.flags[component] = flags
        if component in ("kubelet", "kube-proxy"):
            world.pods.register(host, component)
    etcd = world.etcd
    etcd.cluster = etcd.storage = min(Minor.parse(etcd.version(name)) for name in etcd.members)


def set_kubeadm_state(world: World, part: str, release: str) -> None:
    """Set one part of `KUBEADM_STATE` to the version that belongs to a Kubernetes release."""
    if part == "kubeadm-config":
        world.kubeadm_config = release
    for add_on in world.add_ons.values():
        if name_of(add_on.workload) == part:
            version = coredns_of(release) if part == "coredns" else release
            add_on.images = at_release(add_on.images, version)


def mixed_cluster(layout: str, seed: int) -> SimCluster:
    """Return a cluster with random releases. Consecutive seeds have different etcd leaders."""
    cluster, generator = uniform_cluster(layout), random.Random(f"{layout} {seed}")
    world = cluster.world

    def choose(component: str, hosts: list[str]) -> dict[str, str]:
        releases = ETCD_RELEASES if component == "etcd" else RELEASES
        # Most clusters have only one or two releases of a component.
        in_use = generator.choices(releases, (3, 3, 1, 1, 1, 1), k=generator.randint(1, 3))
        return {host: generator.choice(in_use) for host in hosts}

    for component in ("etcd", *CONTROL_PLANE, "kubelet", "kube-proxy"):
        hosts = [h.name for h in world.hosts.values() if component in h.units and not h.group]
        for host, version in choose(component, hosts).items():
            install(cluster, component, version, host)
    for group in world.groups.values():
        # All components of a machine come from one revision of the template.
        for host, version in choose(group.role, list(group.revisions)).items():
            group.publish(world, version)
            group.revisions[host] = group.revision
            for component in group.components:
                install(cluster, component, version, host)
    for part in KUBEADM_STATE if world.kubeadm_config else ():
        set_kubeadm_state(world, part, generator.choice(RELEASES))
    world.etcd.lead(sorted(world.etcd.members)[seed % len(world.etcd.members)])
    world.violations.clear()
    for host in world.hosts.values():
        print(host.name, host.current)
    print(all_versions(cluster.state()), "leader:", world.etcd.leader)
    return cluster


def all_versions(state: ClusterState) -> dict[str, object]:
    """Return everything that an upgrade or a rollback must bring to its target."""
    return {
        **running(state),
        "served": {server.emulation_version for server in state.api_servers},
        "etcd cluster": {member.cluster_version for member in state.members},
        "kubeadm-config": state.kubeadm_version,
        **{a.workload: release_of(a) for a in state.add_ons if not a.externally_managed},
    }


class ApprovalTracker(RunListener):
    """Makes the simulator report a minor version that is used before an approval has named it."""

    def __init__(self, cluster: SimCluster, plan: Plan) -> None:
        self._world, self._actions = cluster.world, {s.id: s.action for s in plan.steps}
        in_use = {Minor.parse(a.emulation_version or "") for a in cluster.state().api_servers}
        targets = {Minor.parse(v) for v in (plan.target.kubernetes, plan.target.etcd) if v}
        self._world.unapproved = targets - {*in_use, self._world.etcd.cluster}

    def event(self, event: AnyEvent) -> None:
        action = self._actions[event.step] if isinstance(event, StepDone) else None
        if isinstance(action, Finalization):
            named = {minor for minor in self._world.unapproved if str(minor) in action.consequence}
            self._world.unapproved -= named
