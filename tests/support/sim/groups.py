"""Simulated clusters whose machines are in groups."""

from typing import Any

from pawl.core.model.facts import markers
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.facts.machines import has_stacked_etcd
from pawl.core.model.plan import Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig, TimeoutConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.group import SimGroup
from pawl.simulator.kubernetes.objects import SimNode
from support.groups import ALL_ROLES, Replacing

POLICY = PolicyConfig(
    approvals=(),
    soak=SoakConfig(etcd=10.0, control_plane=10.0, node=10.0),
    timeouts=TimeoutConfig(machine_ready=60.0),
)


def apply_groups(cluster: SimCluster, target: Target) -> Target:
    """Create the groups that a target needs, and return the target for the planner."""
    if not isinstance(target, Replacing):
        return target
    for role in target.roles:
        hosts = [h for h in cluster.world.hosts.values() if role in h.roles and not h.group]
        pools = {p: [h.name for h in hosts if h.pool == p] for p in sorted({h.pool for h in hosts})}
        for pool, names in pools.items():
            cluster.add_group(role, pool if role == "worker" else role, names)
    return target.plain


def grouped(
    *roles: GroupRole, surge: bool = True, kubelets: bool = False, **options: Any
) -> SimCluster:
    """Return a cluster with a group for each role. `kubelets` adds control plane nodes."""
    cluster = SimCluster(**{"policy": POLICY, **options})
    for host in cluster.world.hosts.values():
        if kubelets and (version := host.current.get("kube-apiserver")):
            cluster.run_component(host, "kubelet", version)
            node = SimNode(name=host.name, host=host.name, kubelet=version, kube_proxy="")
            cluster.world.nodes[host.name] = node
    for role in roles or ALL_ROLES:
        cluster.add_group(role, surge=surge)
    return cluster


def edit_template(group: SimGroup) -> None:
    """Change the template's code, so that every version gets a new revision."""
    group.revision = max([group.revision, *group.published.values()]) + 1
    group.published.clear()


def stacked_group(*, size: int = 3, surge: bool = True, **options: Any) -> SimCluster:
    """Return a kubeadm cluster whose control plane and stacked etcd are in one group."""
    shape = {"policy": POLICY, "workers": 0, "etcd": size, "control_planes": size, **options}
    cluster = SimCluster(kubeadm=True, **shape)
    cluster.add_group("control-plane", surge=surge)
    return cluster


def assert_settled(cluster: SimCluster, size: int = 3) -> None:
    """Assert that the cluster serves, has no extra machine, and has none of pawl's changes."""
    state = cluster.state()
    assert cluster.world.violations == []
    assert state.progress == ()
    for group in state.groups:
        assert group.size == len(group.machines) == size
        assert "suspended" not in group.settings.values()
    assert {b.host for b in state.balancer} == {a.host for a in state.api_servers}
    assert all(state.is_serving(a.host) for a in state.api_servers)
    if has_stacked_etcd(state):
        assert sorted(m.host for m in state.voters) == [a.host for a in state.api_servers]
        assert len(state.members) == size
    for node in state.nodes:
        assert node.ready
        assert state.host(node.host)
        assert not markers.is_tainted_or_cordoned(node)
        assert not node.scale_down_disabled_by_pawl
