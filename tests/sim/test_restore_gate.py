"""A fault inside any command of an etcd restore never leads to an unsafe stop or data change."""

from collections.abc import Sequence
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.app.snapshots import etcd_restore
from pawl.app.snapshots.attempt import Attempt
from pawl.app.snapshots.preparation import PreparedRestore
from pawl.core.adapters.hosts.connection import RemoteResult
from pawl.core.model.errors import Fenced, StepFailed
from pawl.core.planning.rollback.restore import Member, Restore
from pawl.simulator.cluster import SimCluster
from support.sim.harness import Crash, virtual

STOPPED = ("etcd", "kube-apiserver")


class Case:
    """Runs a restore on simulated hosts until etcd starts, with a fault in its nth slow command."""

    def __init__(self, fault: str, host: str, nth: int) -> None:
        self.cluster = SimCluster(control_planes=2, workers=0, elections=None)
        self.fault, self.host, self.left = fault, host, nth
        self.verbs: list[str] = []

    async def restore(self, file: Path) -> None:
        async def version(host: str, argv: Sequence[str]) -> str:
            return "3.5.33"

        session: Any = self.cluster.session()
        session.connections, session.hosts.run, session.state_dir = self, version, file.parent
        state = self.cluster.state()
        members = tuple(
            Member(host=m.host, name=m.name, peer_urls=(), member_dir="/etcd/member", wal_dir="")
            for m in state.members
        )
        restore = Restore(sha256="", size=0, at=0.0, bump=0, members=members)
        snapshot: Any = SimpleNamespace(file=file, database=None)
        attempt = Attempt(restore=restore, warnings=())
        prepared = PreparedRestore(snapshot=snapshot, state=state, attempt=attempt)
        with pytest.raises((Crash, Fenced, StepFailed)):
            await etcd_restore.run(session, prepared, lambda _: None)

    async def run(self, host: str, argv: Sequence[str], **_: object) -> RemoteResult:
        world, hosts = self.cluster.world, self.cluster.world.hosts.values()
        verb = next((v for v in ("restore", "stop", "activate", "restart") if v in argv), "")
        if verb == "restart":
            raise Crash
        if verb == "activate" or (verb == "stop" and verb not in self.verbs):
            assert all(h.up for h in hosts), f"{verb} although a host is unreachable"
        if verb == "activate":
            assert not any(h.units[c].up for h in hosts for c in STOPPED if c in h.units)
        if verb == "stop":
            world.stop(world.host(host), argv[-1].removesuffix(".service"))
        if verb:
            assert self.left > 0 or self.fault != "takeover", f"{verb} after a takeover"
            self.verbs.append(verb)
            self.left -= 1
            if not self.left:
                self._inject()
            await world.clock.sleep(8.0)
        return RemoteResult(code=0, out="{}", err="")

    def _inject(self) -> None:
        world = self.cluster.world
        if self.fault == "takeover":
            world.lease = replace(world.lease, holder="other", epoch=world.lease.epoch + 1)
            for host in world.hosts.values():
                host.fence(world.epoch_file, world.lease.epoch)
        elif self.fault == "reboot":
            world.reboot(self.host, 1.0)
        else:
            world.power_off(self.host)


@pytest.mark.parametrize(
    "case", ["takeover all", "reboot etcd-1", "reboot cp-1", "outage etcd-1", "outage cp-2"]
)
@virtual
async def test_restore_stops_safely_after_a_fault_in_each_command(
    case: str, tmp_path: Path
) -> None:
    (tmp_path / "snapshot.db").touch()
    fault, host = case.split()
    for nth in count(1):
        restore = Case(fault, host, nth)
        await restore.restore(tmp_path / "snapshot.db")
        if restore.left > 0:
            break
    assert restore.verbs.count("activate") == 3, "the restore without a fault must proceed"
