"""Uploads from the workstation are limited, and downloads on the hosts are not."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from pawl.core.adapters.hosts.remote_output import RemoteResult
from pawl.core.adapters.hosts.runtimes.transfers import Transfers
from pawl.core.engine.concurrent import gather
from pawl.core.ports.hosts import StagedFile
from support.sim.harness import virtual


@pytest.mark.parametrize(("can_download", "rounds"), [(True, 1), (False, 3)])
@virtual
async def test_only_uploads_wait_for_each_other(can_download: bool, rounds: int) -> None:
    async def copy(*_: object, **_options: object) -> RemoteResult:
        await anyio.sleep(1.0)
        return RemoteResult(code=0, out="", err="")

    hosts: Any = SimpleNamespace(send=copy, connections=SimpleNamespace(run=copy))
    source: Any = SimpleNamespace(url="https://example.test/a", member="") if can_download else None
    file = StagedFile(name="kubelet", path=Path("kubelet"), sha256="0", download=source)
    transfers = Transfers(hosts, 60.0)
    await gather(lambda host: transfers.transfer(host, "/opt", [file]), "abcdef")
    assert anyio.current_time() == rounds
