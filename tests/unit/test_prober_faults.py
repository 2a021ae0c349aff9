"""What happens to the prober itself: a full disk, and faults in its lanes."""

from __future__ import annotations

import asyncio
import itertools
import resource
from pathlib import Path

from pawl.core.report.evidence import Tick, parse
from pawl.core.verify.prober.pacing import every, restart_on_error
from pawl.core.verify.prober.sink import Sink
from pawl.simulator.virtual import run_virtual


def test_what_a_full_disk_did_not_take_is_written_once_there_is_room(tmp_path: Path) -> None:
    sink, file = Sink(tmp_path / "evidence"), tmp_path / "evidence"
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1000, hard))
    try:
        for at in range(100):
            sink.write(Tick(at=float(at), control_ms=1, loop_ms=1, cpu=0))
            sink.flush()
        assert file.stat().st_size == 1000, "it was full, in the midst of a line"
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    sink.close()
    assert [r.at for r in parse(file.read_bytes().splitlines())] == [*map(float, range(100))]


def test_a_lane_goes_on_after_a_fault_and_tells_of_it_once() -> None:
    asked, told = itertools.count(1), list[str]()

    async def request() -> None:
        if next(asked) in (3, 4):
            raise ValueError("not JSON")

    async def ten_seconds() -> None:
        lane = asyncio.create_task(restart_on_error(lambda: every(0.5, request), told.append))
        await asyncio.sleep(10)
        lane.cancel()

    run_virtual(ten_seconds())
    assert next(asked) > 15
    assert len(told) == 1
    assert "not JSON" in told[0]
