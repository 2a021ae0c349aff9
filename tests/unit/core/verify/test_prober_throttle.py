"""The prober limits its rates and its data."""

import asyncio
import json
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from pawl.core.model.probe_records import Request
from pawl.core.ports.prober import Load
from pawl.core.verify.prober.api import NAMES_PER_WRITER, WRITERS, ApiProbe, WatchTracker
from pawl.core.verify.prober.apiclient import RequestOutcome
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.throttle import Throttle
from pawl.core.verify.prober.transport import HttpRequest
from pawl.simulator.virtual import run_virtual


@pytest.mark.parametrize(
    ("load", "seconds", "may_write", "interval"),
    [
        (Load.FULL, 50, True, 0.2),
        (Load.IDLE, 50, True, 1.0),
        (Load.PAUSED, 1, False, 1.0),
        pytest.param(Load.FULL, 70, False, 1.0, id="pawl was killed"),
        pytest.param(None, 70, True, 0.2, id="started manually"),
    ],
)
def test_throttle_follows_the_load_file(
    tmp_path: Path, load: Load | None, seconds: float, may_write: bool, interval: float
) -> None:
    if load:
        (tmp_path / "load").write_text(load)
    with closing(Sink(tmp_path / "out")) as sink:
        throttle = Throttle(tmp_path / "load", sink, (), idle_per_second=1.0)
        with pytest.raises(TimeoutError):
            run_virtual(asyncio.wait_for(throttle.run(), seconds))
    assert (throttle.may_write, throttle.interval(5.0)) == (may_write, interval)


def test_writes_need_free_space_on_every_member(tmp_path: Path) -> None:
    with closing(Sink(tmp_path / "out")) as sink:
        throttle = Throttle(tmp_path / "load", sink, ("a", "b"), idle_per_second=1.0)
        allowed = []
        for member, usage in (("a", 0.1), ("b", None), ("b", 0.9), ("b", None), ("b", 0.5)):
            throttle.record_quota_usage(member, usage)
            allowed.append(throttle.may_write)
    assert allowed == [False, True, False, False, True]


def test_failed_requests_leave_a_bounded_number_of_config_maps(tmp_path: Path) -> None:
    created = set()

    async def lose_response(op: str, request: HttpRequest, *_: object) -> RequestOutcome:
        if op == "create":
            created.add(json.loads(request.body)["metadata"]["name"])
        return RequestOutcome(Request(at=0, probe="api", op=op, ms=1, status=0, error="lost"), None)

    async def send_many(sink: Sink) -> None:
        client, namespace = SimpleNamespace(request=lose_response), SimpleNamespace(may_write=True)
        probe = ApiProbe("new", client, sink, WatchTracker(sink), namespace)
        for _ in range(1000):
            await probe.send()

    with closing(Sink(tmp_path / "out")) as sink:
        asyncio.run(send_many(sink))
    assert len(created) == WRITERS * NAMES_PER_WRITER
