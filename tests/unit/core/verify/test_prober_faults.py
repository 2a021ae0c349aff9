"""Failures of the prober itself: a full disk and errors in its probes."""

import asyncio
import itertools
import resource
from pathlib import Path

from pawl.core.model.probe_records import Tick, parse
from pawl.core.verify.prober.pacing import every, restart_on_error
from pawl.core.verify.prober.sink import Sink
from pawl.simulator.virtual import run_virtual


def test_records_are_buffered_until_a_full_disk_has_space(tmp_path: Path) -> None:
    sink, file = Sink(tmp_path / "evidence"), tmp_path / "evidence"
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1000, hard))
    try:
        for at in range(100):
            sink.write(Tick(at=float(at), control_ms=1, loop_ms=1, cpu=0))
            sink.flush()
        assert file.stat().st_size == 1000, "the disk must fill up in the middle of a line"
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    sink.close()
    assert [r.at for r in parse(file.read_bytes().splitlines())] == [*map(float, range(100))]


def test_probe_continues_after_an_error_and_reports_it_once() -> None:
    counter, errors = itertools.count(1), list[str]()

    async def request() -> None:
        if next(counter) in (3, 4):
            raise ValueError("not JSON")

    async def ten_seconds() -> None:
        probe = asyncio.create_task(
            restart_on_error(lambda: every(lambda: 0.5, request), errors.append)
        )
        await asyncio.sleep(10)
        probe.cancel()

    run_virtual(ten_seconds())
    assert next(counter) > 15
    assert len(errors) == 1
    assert "not JSON" in errors[0]
