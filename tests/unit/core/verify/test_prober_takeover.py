"""The prober exits when another runner takes over the upgrade, and not earlier."""

import json
from pathlib import Path

import pytest

from pawl.core.model.probe_records import Request
from pawl.core.verify.prober.api import WatchTracker
from pawl.core.verify.prober.apiclient import ApiClient, RequestOutcome
from pawl.core.verify.prober.sink import Sink
from pawl.core.verify.prober.takeover import wait_for_takeover
from pawl.core.verify.prober.transport import HttpRequest, HttpResponse
from pawl.simulator.virtual import run_virtual

HERE, AFTER_IT, ELSEWHERE = "one/boot/1/7/70", "one/boot/1/8/80", "two/boot/1/7/70"


class Leases(ApiClient):
    """Returns each Lease in turn as (holder, epoch). None simulates an unresponsive API server."""

    def __init__(self, *leases: tuple[str, int] | None) -> None:
        self.left = list(leases)

    async def request(
        self, op: str, request: HttpRequest, expect: tuple[int, ...] = (200, 201)
    ) -> RequestOutcome:
        if (lease := self.left.pop(0)) is None:
            return RequestOutcome(
                Request(at=0.0, probe="api", op=op, ms=1.0, status=0, error="lost"), None
            )
        spec = dict(zip(("holderIdentity", "leaseTransitions"), lease, strict=True))
        answer = HttpResponse(200, {}, json.dumps({"spec": spec}).encode())
        return RequestOutcome(Request(at=0.0, probe="api", op=op, ms=1.0, status=200), answer)


@pytest.mark.parametrize(
    "before",
    [
        [(HERE, 1), None, (AFTER_IT, 2)],
        [(ELSEWHERE, 1), (ELSEWHERE, 1), (HERE, 2), ("", 2)],
        [("", 0), None, ("", 0)],
        [(ELSEWHERE, 1)],
    ],
    ids=["adopted here", "waits for who was there before", "killed before it began", "at once"],
)
def test_prober_exits_after_another_runner_takes_the_lease(
    before: list[tuple[str, int] | None],
) -> None:
    client = Leases(*before, (ELSEWHERE, 3), (HERE, 4))
    assert run_virtual(wait_for_takeover(client, HERE)) == ELSEWHERE
    assert client.left == [(HERE, 4)]


def test_writes_of_another_prober_are_recognized(tmp_path: Path) -> None:
    ledger = WatchTracker(Sink(tmp_path / "evidence"), "3fa9c1")
    ledger.record_write("3fa9c1-api-new-0-1", "7")
    ledger.record_event("3fa9c1-api-new-0-1", "7")
    assert ledger.is_only_prober()
    ledger.record_event("77ab01-api-new-0-1", "8")
    assert not ledger.is_only_prober(), "the namespace is shared with the other prober"
