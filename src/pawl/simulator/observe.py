"""Convert the simulated cluster to the `ClusterState` that a real observer would return."""

from collections.abc import Mapping
from typing import Literal

from msgspec.structs import replace

from pawl.core.model.actions.etcd_cluster import STORAGE_VERSION_SINCE
from pawl.core.model.facts.cluster import (
    ApiServer,
    BalancerMember,
    Certificate,
    ClusterState,
    Controller,
    EtcdMember,
    Host,
    Installed,
    Node,
    Unread,
)
from pawl.core.model.facts.startup import CrashEvidence
from pawl.core.model.facts.workloads import DisruptionBudget, Workload
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.version import Minor
from pawl.simulator.kubeadm_join import is_stacked
from pawl.simulator.kubernetes.services import api_services
from pawl.simulator.machine import SimHost
from pawl.simulator.world_state import WorldState

MANIFESTS = "/etc/kubernetes/manifests"


def snapshot(
    world: WorldState, clock_offset: float = 0.0, reuse: Mapping[str, Host] | None = None
) -> ClusterState:
    """Return the state of the simulated cluster.

    If `reuse` is given, its hosts are not read again, and workloads and PDBs are omitted.
    """
    with world.instant():
        state = _snapshot(world, clock_offset, reuse or {})
        if reuse is None:
            apis = tuple(api for api in api_services(world) if api.problem)
            state = replace(state, unavailable_apis=apis)
            state = replace(state, budgets=_budgets(world), workloads=_workloads(world))
        return state


def _snapshot(world: WorldState, clock_offset: float, reuse: Mapping[str, Host]) -> ClusterState:
    names = sorted(world.hosts)
    pods = world.pods.index().by_node
    unread: list[Unread] = []
    for name, host in world.hosts.items():
        if not host.up and not host.group:
            unread.append(Unread(source=f"host {name}", why="no answer over SSH"))
    for member in world.etcd.members:
        if not world.etcd.alive(member):
            unread.append(Unread(source=f"etcd status at {member}", why="connection refused"))
    for name, host in world.hosts.items():
        if is_stacked(world, host) and name not in world.etcd.members:
            unread.append(Unread(source=f"etcd at {name}", why="no voter has its address"))
        if "kube-apiserver" in host.units and not world.runs(name, "kube-apiserver"):
            unread.append(Unread(source=f"kube-apiserver on {name}", why="connection refused"))
    unread += [Unread(source=s, why="no answer") for s in sorted(world.silent)]
    if world.has_balancer and not world.balancer_up:
        unread.append(Unread(source="load balancer", why="no answer from its runtime socket"))
    has_kubeadm = world.kubeadm_config and "nodes" not in world.silent
    return ClusterState(
        cluster=world.cluster,
        uid=world.uid,
        taken_at=world.now + clock_offset,
        hosts=tuple(reuse.get(name) or observe_host(world, name, clock_offset) for name in names),
        members=()
        if "etcd member list" in world.silent
        else tuple(_member(world, h) for h in sorted(world.etcd.members | world.etcd.learners)),
        api_servers=tuple(
            _api_server(world, name)
            for name in names
            if "kube-apiserver" in world.hosts[name].units
        ),
        controllers=tuple(
            _controller(world, name, component)
            for component in CONTROL_PLANE[1:]
            for name in names
            if component in world.hosts[name].units
        ),
        nodes=()
        if "nodes" in world.silent
        else tuple(observe_node(world, name, len(pods[name])) for name in sorted(world.nodes)),
        balancer=_balancer(world),
        groups=()
        if "machines" in world.silent
        else tuple(g.describe(world) for g in world.groups.values()),
        progress=world.lease.progress if world.lease else (),
        add_ons=tuple(map(world.observe_add_on, world.add_ons.values())),
        kubeadm=world.observe_kubeadm() if has_kubeadm else None,
        unread=tuple(unread),
    )


def observe_host(world: WorldState, name: str, clock_offset: float) -> Host:
    """Return the state of one host. pawl's clock is `clock_offset` seconds ahead of the host's."""
    host = world.hosts[name]
    if host.group:
        version = host.current.get("kube-apiserver", "")
        given = host.flags.get("kube-apiserver", ())
        pod = Installed(
            component="kube-apiserver", running_version=version, image_id=host.image_id, flags=given
        )
        crashing = tuple(  # The mirror pods of healthy controllers are not simulated.
            Installed(component=c, state="starting", restarts=unit.restarts)
            for c, unit in host.units.items()
            if c in CONTROL_PLANE[1:] and unit.restarts and not unit.up
        )
        roles, installed = host.roles, (pod, *crashing) if host.image_id or given else crashing
        if is_stacked(world, host):
            roles = ("control-plane", "etcd")
            if "etcd" in host.pods:
                etcd = Installed(component="etcd", running_version=host.current["etcd"], pod=True)
                installed = (etcd, *installed)
        return Host(
            name=name,
            address=host.address,
            roles=roles,
            pool=host.pool,
            group=host.group,
            ssh=False,
            installed=installed,
        )
    if not host.up:
        return Host(name=name, address=host.address, roles=host.roles, pool=host.pool)
    return Host(
        name=name,
        address=host.address,
        roles=host.roles,
        pool=host.pool,
        reachable=True,
        architecture=host.architecture,
        machine_id=host.machine_id,
        boot_id=host.boot_id,
        awaits_reboot=host.awaits_reboot,
        boot_problems=host.boot_problems,
        hostname=host.hostname,
        epoch=host.epochs.get(world.epoch_file, 0),
        notes=dict(host.notes.get(world.epoch_file, {})),
        installed=tuple(
            Installed(
                component=c,
                running_version=u.version if u.up else "",
                selected_version=host.current.get(c, ""),
                staged={
                    v: f for v, f in host.staged.get(c, {}).items() if (c, v) not in host.unstaged
                },
                flags=host.flags.get(c, ()),
                state=u.state,
                restarts=u.restarts,
                since=u.since,
                stopped_by_pawl=c in host.stopped and not u.up,
                pod=c in host.pods,
                grace=host.grace.get(c),
                logs=f"journalctl -u {c}",
                crashed_version=u.version if c in host.pods and u.restarts else "",
                crashed_start=u.crashed_start if c in host.pods and u.restarts else 0.0,
                evidence=_evidence(host, c) if u.restarts > 1 or u.state == "failed" else None,
            )
            for c, u in sorted(host.units.items())
        ),
        etcd_data=_etcd_data(host),
        api_server_urls=host.api_server_urls,
        package_sources=dict(host.package_sources),
        certificates=tuple(
            Certificate(
                where=where,
                subject=f"CN={where}",
                not_after=end,
                component=_user(where),
                is_renewable=where not in host.foreign_certificates,
            )
            for where, end in sorted(host.certificates.items())
        ),
        missing=dict(host.missing),
        manifests={
            c: (f"{MANIFESTS}/{c}.yaml", f"{MANIFESTS}/{c}.yaml.bak") for c in host.manifest_copies
        },
        disk_free={"/": host.disk_free, "/var/lib/etcd": host.disk_free},
        clock_offset=-clock_offset if abs(clock_offset) > 0 else 0.0,
        cgroup_version=2,
        kernel="6.1.0",
    )


def _evidence(host: SimHost, component: str) -> CrashEvidence:
    changed = {path: at for path, (owner, at) in host.edited.items() if owner == component}
    return CrashEvidence(error=host.units[component].last_error, changed=changed)


def _user(certificate: str) -> str:
    """Return the component that uses one of kubeadm's certificates, or ""."""
    if "/pki/apiserver" in certificate:
        return "kube-apiserver"
    return "etcd" if "/pki/etcd/" in certificate else ""


def _etcd_data(host: SimHost) -> str | None:
    if "etcd" not in host.current:
        return None
    return f"data-of-{host.name}" if host.disk_has_data else ""


def _member(world: WorldState, host: str) -> EtcdMember:
    etcd = world.etcd
    member = etcd.members.get(host) or etcd.learners[host]
    address = world.hosts[host].address if host in world.hosts else member.address
    at = f"https://{address}" if address else ""
    listed = EtcdMember(
        name=host,
        host="" if member.address and host not in world.hosts else host,
        learner=host in etcd.learners,
        member_id=member.member_id,
        client_url=f"{at}:2379",
        peer_urls=(f"{at}:2380",),
    )
    if not etcd.alive(host):
        # The reader asks the running members about their peers only while an endpoint is closed.
        closed = [
            h for h in etcd.members if h in world.hosts and world.hosts[h].up and not etcd.alive(h)
        ]
        is_connected = False if closed and etcd.up() else None
        return replace(
            listed, endpoint="closed" if host in closed else "", is_connected=is_connected
        )
    if host in etcd.foreign:
        return replace(listed, endpoint="foreign")
    version = etcd.version(host)
    stores = Minor.parse(version) >= STORAGE_VERSION_SINCE
    return replace(
        listed,
        cluster_id="c1",
        version=version,
        cluster_version=f"{etcd.cluster}.0",
        storage_version=f"{etcd.storage}.0" if stores else "",
        downgrade_target=f"{etcd.downgrade}.0" if etcd.downgrade and stores else "",
        leader=etcd.leader == host and etcd.has_quorum(),
        healthy=etcd.has_quorum()
        and host not in etcd.stalled
        and etcd.is_linked(host, etcd.leader),
        term=etcd.term,
        raft_index=etcd.index(),
        applied_index=etcd.applied(host),
        db_size=20_000_000 + member.fragmented_bytes,
        db_in_use=10_000_000,
        alarms=etcd.alarms,
    )


def _api_server(world: WorldState, name: str) -> ApiServer:
    host = world.hosts[name]
    unit = host.units["kube-apiserver"]
    url = f"https://{host.address}:6443"
    if not world.runs(name, "kube-apiserver"):
        return ApiServer(host=name, url=url)
    emulated = world.emulates(name) or str(Minor.parse(unit.version))
    entry = world.balancer.get(name)
    quiet = entry is not None and entry.admin != "ready" and world.now - entry.drained_at > 1.0
    return ApiServer(
        host=name,
        url=url,
        version=unit.version,
        emulation_version=emulated,
        min_compatibility_version=str(Minor.parse(emulated) + -1),
        ready=world.api_ready(name),
        inflight=1 if quiet else 4,
    )


def _controller(world: WorldState, name: str, component: str) -> Controller:
    host = world.hosts[name]
    # Over SSH, pawl observes only whether the process runs. A mirror pod also reports readiness.
    is_hung = (f"{component}@{name}", host.units[component].version) in world.never_ready
    has_process = is_hung and host.up and host.units[component].up and not host.group
    if not (world.runs(name, component) or has_process):
        return Controller(component=component, host=name)
    return Controller(
        component=component,
        host=name,
        version=world.hosts[name].units[component].version,
        healthy=True,
        leader=world.leases.leader(component) == name,
    )


def observe_node(world: WorldState, name: str, pods: int) -> Node:
    node = world.nodes[name]
    ready = world.pods.ready(node)
    return Node(
        name=name,
        host=node.host,
        uid=node.uid,
        instance_id=node.instance_id,
        zone=node.zone,
        kubelet=node.kubelet,
        boot_id=node.boot_id,
        kube_proxy=(node.kube_proxy or None) if world.runs(node.host, "kube-proxy") else None,
        runtime=f"containerd://{node.containerd}" if node.containerd else "",
        os_image="Debian GNU/Linux",
        ready=ready,
        is_lost=not ready,
        taints=tuple(node.taints),
        unschedulable=node.unschedulable,
        cordoned_by=node.cordoned_by,
        load_balancer_exclusion=node.load_balancer_exclusion,
        scale_down_disabled_by_pawl=node.scale_down_disabled,
        pods=pods,
        volumes_attached=node.volumes,
    )


def _balancer(world: WorldState) -> tuple[BalancerMember, ...]:
    if not world.has_balancer or not world.balancer_up or "load balancer" in world.silent:
        return ()
    found = []
    for name, entry in sorted(world.balancer.items()):
        check: Literal["up", "down"] = "up" if world.api_ready(name) else "down"
        drained = world.now - entry.drained_at if entry.admin != "ready" else 0.0
        found.append(
            BalancerMember(
                name=name,
                address=f"{world.hosts[name].address}:6443" if name in world.hosts else "",
                host=name,
                admin="ready" if entry.admin == "ready" else "drain",
                check=check,
                sessions=max(0, 10 - int(drained * 5)),
            )
        )
    return tuple(found)


def _workloads(world: WorldState) -> tuple[Workload, ...]:
    return tuple(
        Workload(
            kind=d.kind,
            namespace=d.namespace,
            name=d.name,
            desired=d.replicas,
            ready=world.pods.serving(d),
            nodes=tuple(sorted({p.node for p in world.pods.pods_of(d)})),
        )
        for d in world.pods.deployments
    )


def _budgets(world: WorldState) -> tuple[DisruptionBudget, ...]:
    return tuple(
        DisruptionBudget(
            namespace=d.namespace,
            name=f"{d.name}-budget",
            allowed=max(0, world.pods.serving(d) - d.minimum),
            healthy=world.pods.serving(d),
            desired_healthy=d.minimum,
            expected=d.replicas,
        )
        for d in world.pods.deployments
        if d.minimum is not None
    ) + tuple(
        DisruptionBudget(
            namespace=p.namespace,
            name=p.budget.name,
            allowed=0,
            healthy=1,
            desired_healthy=1,
            expected=1,
        )
        for p in world.pods.pods.values()
        if p.budget
    )
