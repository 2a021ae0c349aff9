"""Create the directory of `pawl demo`: a pawl.yaml and a simulated kubeadm cluster."""

import re
import shutil
import time
from dataclasses import dataclass
from pathlib import Path

from pawl.core import user_files
from pawl.core.adapters.config.find import DEMO_HEADER
from pawl.core.adapters.files import write_atomic
from pawl.core.adapters.git_ignore import STATE_FILES, create_ignored
from pawl.core.adapters.store import FileLock
from pawl.core.model.errors import ConfigError
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.storage import FILE_NAME, WorldFile
from pawl.simulator.virtual import run_virtual
from pawl.simulator.world import World

CLUSTER = "demo"
CONFIG = """\
cluster: {cluster}
simulator: {{speed: {speed:g}}}  # simulated seconds per real second
hosts:
{hosts}
layout: {{kind: kubeadm}}
load_balancer: {{host: lb-1}}
backup: {{directory: backups}}
policy:
  soak: {{etcd: 30s, control_plane: 30s, node: 15s}}  # shorter than the defaults
  timeouts: {{apiserver_ready: 30s}}
# A real cluster needs these credentials. The simulator does not read them.
ssh: {{key: id_ed25519, known_hosts: known_hosts}}
etcd: {{ca: pki/etcd-ca.crt, cert: pki/etcd-client.crt, key: pki/etcd-client.key}}
api: {{endpoint: "https://198.18.4.1:6443", kubeconfig: admin.conf}}
"""
_SPEED = re.compile(rb"speed: [0-9.e+]+")
CONTAINERD_VERSION = "2.2.0"
GRACEFUL_SHUTDOWN = ("--shutdown-delay-duration=5s", "--shutdown-watch-termination-grace-period=2s")


@dataclass(frozen=True, kw_only=True)
class DemoCluster:
    """The versions and faults of a simulated cluster.

    Attributes:
        never_ready: The (component or "component@host", version) pairs that never become ready.
        kill_after_stop: A "host/component". The pawl process that stops it is killed.
        strict_pdb: Whether to add a workload whose PodDisruptionBudget allows no eviction.
        single_pod: Whether to add a StatefulSet with one pod, which cannot move without downtime.
        breaks_on: If set, adds an application that crashes on this minor version.
    """

    kubernetes: str
    etcd: str
    never_ready: tuple[tuple[str, str], ...] = ()
    kill_after_stop: str = ""
    strict_pdb: bool = False
    single_pod: bool = False
    breaks_on: str = ""


def create(directory: Path, cluster: DemoCluster, *, speed: float) -> None:
    """Write a simulated cluster to `directory`, replacing that of an earlier demo.

    Raises:
        ConfigError: The directory is not empty, unless it has an unmodified pawl.yaml from
            `pawl demo`.
        Locked: A run is in progress in the directory.
    """
    config, state = directory / "pawl.yaml", directory / ".pawl" / CLUSTER

    async def save() -> None:
        world = _build(cluster).world
        text = (DEMO_HEADER + config_text(world, CLUSTER, speed)).encode()
        _remove_earlier_demo(config, state, text)
        file = WorldFile(create_ignored(state, STATE_FILES), world)
        file.kill_after_stop = cluster.kill_after_stop
        file.save()
        write_atomic(config, text, 0o644)

    run_virtual(save())


def config_text(world: World, name: str, speed: float) -> str:
    """Return the pawl.yaml of a simulated kubeadm cluster."""
    hosts = "\n".join(
        f"  - {{name: {h.name}, address: {h.address}, roles: [{', '.join(h.roles)}]}}"
        for h in world.hosts.values()
    )
    return CONFIG.format(cluster=name, speed=speed, hosts=hosts)


def _remove_earlier_demo(config: Path, state: Path, expected: bytes) -> None:
    """Delete an earlier demo's state if its pawl.yaml equals `expected`, apart from the speed.

    An edited pawl.yaml may describe a real cluster by now, whose journal would be in `state`.
    """
    directory = config.parent
    found = user_files.read_bytes(config) if config.is_file() else b""
    if (state / FILE_NAME).is_file() and _SPEED.sub(b"", found) == _SPEED.sub(b"", expected):
        with FileLock(state / "lock"):
            shutil.rmtree(state)
    elif directory.exists() and any(directory.iterdir()):
        problem = "is not empty, and is not an unmodified demo; choose another directory with --dir"
        raise ConfigError(str(directory), [problem])


def _build(spec: DemoCluster) -> SimCluster:
    cluster = SimCluster(
        kubeadm=True,
        kubernetes=spec.kubernetes,
        etcd_version=spec.etcd,
        containerd=CONTAINERD_VERSION,
        elections=None,
        created_at=time.time(),
    )
    world = cluster.world
    world.cluster = CLUSTER
    world.kubeadm_flags = GRACEFUL_SHUTDOWN
    for host in world.hosts.values():
        if unit := host.units.get("kube-apiserver"):
            unit.flags = host.flags["kube-apiserver"] = (*unit.flags, *GRACEFUL_SHUTDOWN)
    world.never_ready.update(spec.never_ready)
    if spec.strict_pdb:
        world.pods.deployments.append(
            Deployment(namespace="shop", name="checkout", replicas=2, minimum=2)
        )
    if spec.single_pod:
        world.pods.deployments.append(
            Deployment(namespace="shop", name="redis", replicas=1, kind="StatefulSet", service=True)
        )
    if spec.breaks_on:
        world.pods.deployments.append(
            Deployment(namespace="shop", name="orders", replicas=2, breaks_on=spec.breaks_on)
        )
    if spec.strict_pdb or spec.single_pod or spec.breaks_on:
        world.settle()
        for pod in world.pods.pods.values():
            pod.ready_at = world.now
    return cluster
