"""Builds cluster states for tests. `cluster()` returns a healthy, complete and consistent state.

Derive other states from it with `msgspec.structs.replace`, or by projecting steps with
`pawl.core.rules.invariants`.
"""

from pawl.core.model.facts.cluster import (
    ApiServer,
    BalancerMember,
    ClusterState,
    Controller,
    EtcdMember,
    Host,
    Installed,
    Node,
)
from pawl.core.model.settings.access import ApiConfig, EtcdConfig, SshConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.settings.machines import HostConfig, Role
from pawl.core.model.settings.policy import BackupConfig, PolicyConfig
from pawl.core.model.version import Minor
from pawl.simulator.machine import release_checksums

TAKEN_AT = 1_790_000_000.0
GB = 1_000_000_000


def _host(name: str, roles: tuple[str, ...], versions: dict[str, str], number: int) -> Host:
    return Host(
        name=name,
        address=f"198.18.0.{number}",
        roles=roles,
        reachable=True,
        machine_id=f"machine-{name}",
        boot_id=f"boot-{name}",
        installed=tuple(
            Installed(
                component=c,
                running_version=v,
                selected_version=v,
                staged={v: release_checksums(c, v)},
                flags=(f"--name={name}",) if c == "etcd" else (),
                state="up",
                logs=f"journalctl -u {c}",
            )
            for c, v in versions.items()
        ),
        disk_free={"/": 20 * GB, "/var/lib/etcd": 20 * GB},
        clock_offset=0.0,
        cgroup_version=2,
    )


def cluster(
    *,
    members: int = 3,
    control_planes: int = 3,
    workers: int = 3,
    kubernetes: str = "1.36.0",
    etcd: str = "3.5.33",
    stacked: bool = False,
    control_plane_nodes: bool = False,
    kubelet: str = "",
) -> ClusterState:
    """Return a healthy cluster with hosts `etcd-N`, `cp-N` and `worker-N`, and one load balancer.

    With `stacked`, etcd runs on `cp-N`, with one member per control plane host.
    """
    etcd_hosts = [f"cp-{i + 1}" for i in range(control_planes)]
    if not stacked:
        etcd_hosts = [f"etcd-{i + 1}" for i in range(members)]
    cps = [f"cp-{i + 1}" for i in range(control_planes)]
    nodes = [f"worker-{i + 1}" for i in range(workers)]
    cluster_minor = f"{Minor.parse(etcd)}.0"
    on_control = dict.fromkeys(
        ("kube-apiserver", "kube-controller-manager", "kube-scheduler"), kubernetes
    )
    on_node = dict.fromkeys(("kubelet", "kube-proxy"), kubelet or kubernetes)
    hosts: list[Host] = []
    for name in dict.fromkeys(etcd_hosts + cps + nodes):
        versions: dict[str, str] = {}
        roles: list[str] = []
        if name in etcd_hosts:
            versions["etcd"] = etcd
            roles.append("etcd")
        if name in cps:
            versions.update(on_control)
            roles.append("control-plane")
        if name in nodes or (name in cps and control_plane_nodes):
            versions.update(on_node)
        if name in nodes:
            roles.append("worker")
        hosts.append(_host(name, tuple(roles), versions, len(hosts) + 1))
    address = {h.name: h.address for h in hosts}
    return ClusterState(
        cluster="test",
        taken_at=TAKEN_AT,
        hosts=tuple(hosts),
        members=tuple(
            EtcdMember(
                name=name,
                host=name,
                member_id=f"{0xABC0 + i:x}",
                client_url=f"https://{address[name]}:2379",
                peer_urls=(f"https://{address[name]}:2380",),
                cluster_id="c1",
                version=etcd,
                cluster_version=cluster_minor,
                storage_version=cluster_minor if Minor.parse(etcd) >= Minor(3, 6) else None,
                leader=i == 0,
                healthy=True,
                term=2,
                raft_index=1000,
                applied_index=1000,
                db_size=20_000_000,
                db_in_use=10_000_000,
            )
            for i, name in enumerate(etcd_hosts)
        ),
        api_servers=tuple(
            ApiServer(
                host=name,
                url=f"https://{address[name]}:6443",
                version=kubernetes,
                emulation_version=str(Minor.parse(kubernetes)),
                ready=True,
                inflight=0,
            )
            for name in cps
        ),
        controllers=tuple(
            Controller(component=c, host=name, version=kubernetes, healthy=True, leader=i == 0)
            for c in ("kube-controller-manager", "kube-scheduler")
            for i, name in enumerate(cps)
        ),
        nodes=tuple(
            Node(
                name=name,
                host=name,
                kubelet=kubelet or kubernetes,
                kube_proxy=kubelet or kubernetes,
                ready=True,
            )
            for name in (cps if control_plane_nodes else []) + nodes
        ),
        balancer=tuple(
            BalancerMember(name=name, address=address[name], host=name, check="up") for name in cps
        ),
    )


def config(state: ClusterState, *, policy: PolicyConfig | None = None) -> Config:
    """Return a configuration that matches `state`, with a backup directory."""
    roles: dict[str, Role] = {"etcd": "etcd", "control-plane": "control-plane", "worker": "worker"}
    return Config(
        cluster=state.cluster,
        hosts=tuple(
            HostConfig(
                name=h.name, address=h.address, roles=tuple(roles[r] for r in h.roles), pool=h.pool
            )
            for h in state.hosts
            if not h.group
        ),
        ssh=SshConfig(key="id", known_hosts="known_hosts"),
        etcd=EtcdConfig(ca="ca.crt", cert="etcd.crt", key="etcd.key"),
        api=ApiConfig(endpoint="https://198.18.0.100:6443", kubeconfig="kubeconfig"),
        load_balancer=LoadBalancerConfig(host="lb") if state.balancer else None,
        groups=tuple(
            GroupConfig(name=g.name, role=g.role, asg=g.name, publish=("terraform", "apply"))
            for g in state.groups
        ),
        backup=BackupConfig(directory="backups"),
        policy=policy or PolicyConfig(),
    )
