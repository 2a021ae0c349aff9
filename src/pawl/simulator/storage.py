"""Store a simulated cluster in a file, so that separate pawl processes can act on it.

The file contains only typed data. It is MessagePack, because JSON cannot represent the infinite
times that the simulator uses for "never".
"""

import time
from pathlib import Path
from typing import Any

import msgspec

from pawl.core.model.errors import ConfigError
from pawl.core.model.version import Minor
from pawl.core.ports.lease import LeaseRecord
from pawl.simulator.etcd import Member
from pawl.simulator.group import SimGroup
from pawl.simulator.kubernetes.leader_leases import LeaseHolder
from pawl.simulator.kubernetes.objects import SimNode, SimPod
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.kubernetes.rollout import SimAddOn
from pawl.simulator.machine import SimHost
from pawl.simulator.virtual import count_from
from pawl.simulator.world import World
from pawl.simulator.world_state import BalancerEntry

FILE_NAME = "simulator.msgpack"


class _World(msgspec.Struct):
    """The attributes of the simulated cluster (`World`) that are saved to its state file."""

    cluster: str
    created_at: float
    hosts: dict[str, SimHost]
    balancer: dict[str, BalancerEntry]
    groups: dict[str, SimGroup]
    lease: LeaseRecord | None
    writes: int
    never_ready: set[tuple[str, str]]
    add_ons: dict[str, SimAddOn]
    records: dict[str, dict[str, str]]
    kubeadm_config: str
    kubeadm_flags: tuple[str, ...]
    configured: set[str]


class _Etcd(msgspec.Struct):
    """The attributes of the simulated etcd cluster (`SimEtcd`) that are saved to the simulator's
    state file."""

    members: dict[str, Member]
    cluster: Minor
    downgrade: Minor | None
    leader: str
    term: int
    leader_changes: int
    snapshots: dict[str, tuple[str, Minor]]


class _Pods(msgspec.Struct):
    """The attributes of the simulated pods and workloads (`SimPods`) that are saved to the
    simulator's state file."""

    nodes: dict[str, SimNode]
    pods: dict[str, SimPod]
    deployments: list[Deployment]
    names: dict[str, str]


class _Saved(msgspec.Struct):
    now: float
    world: _World
    etcd: _Etcd
    pods: _Pods
    leases: dict[str, LeaseHolder]
    kill_after_stop: str


class WorldFile:
    """The file in a state directory that stores a simulated cluster.

    Attributes:
        kill_after_stop: A "host/component". The pawl process that stops it is killed, once.
    """

    def __init__(self, directory: Path, world: World) -> None:
        self.world = world
        self.kill_after_stop = ""
        self._path = directory / FILE_NAME
        self._content = b""

    def save(self) -> None:
        """Save the simulated cluster by replacing its file atomically. The file is not synced to
        disk, because a run saves hundreds of times."""
        world = self.world
        saved = _Saved(
            now=world.now,
            world=_World(*_attributes(world, _World)),
            etcd=_Etcd(*_attributes(world.etcd, _Etcd)),
            pods=_Pods(*_attributes(world.pods, _Pods)),
            leases=world.leases.held,
            kill_after_stop=self.kill_after_stop,
        )
        self._content = msgspec.msgpack.encode(saved)
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        temporary = self._path.with_suffix(".part")
        temporary.unlink(missing_ok=True)  # never write through a symlink
        temporary.write_bytes(self._content)
        temporary.replace(self._path)

    def load(self) -> None:
        """Reload the simulated cluster if another process has changed its file.

        The world's clock moves forward to the saved time or the real time, whichever is later.

        Raises:
            ConfigError: The file is missing or invalid.
        """
        try:
            content = self._path.read_bytes()
            if content and content == self._content:
                return
            saved = msgspec.msgpack.decode(content, type=_Saved)
        except (OSError, msgspec.DecodeError) as error:
            problem = f"is not a simulated cluster ({error}); create a new one with `pawl demo`"
            raise ConfigError(str(self._path), [problem]) from error
        world = self.world
        self._content, self.kill_after_stop = content, saved.kill_after_stop
        for target, part in (
            (world, saved.world),
            (world.etcd, saved.etcd),
        ):
            for name in part.__struct_fields__:
                setattr(target, name, getattr(part, name))
        world.nodes.replace_all(saved.pods.nodes)
        world.pods.pods.replace_all(saved.pods.pods)
        world.pods.deployments, world.pods.names = saved.pods.deployments, saved.pods.names
        world.leases.held = saved.leases
        world.pods.numbers = count_from(len(world.pods.names) + 1)
        world.clock.epoch += max(saved.now, time.time(), world.now) - world.now
        world.clear_schedule()
        world.complete_transitions()


def _attributes(source: object, kind: type[msgspec.Struct]) -> list[Any]:
    return [getattr(source, name) for name in kind.__struct_fields__]
