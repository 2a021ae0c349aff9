"""One failed request does not cause a plan or a rollback to be rejected."""

from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.check.plan_evidence import validate_flags_on_hosts
from pawl.app.planning.observe import observe_with_retry
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.plan import Target
from support.cluster_states import cluster

COMPLETE = cluster()
PARTIAL = replace(COMPLETE, unread=(Unread(source="host etcd-1", why="no answer"),))


class FakeObserver:
    def __init__(self, *states: Any) -> None:
        self.left = list(states)
        self.slept = 0.0

    async def observe(self, known: object = None) -> Any:
        return self.left.pop(0)

    async def sleep(self, seconds: float) -> None:
        self.slept += seconds


@pytest.mark.parametrize(
    ("observations", "complete"),
    [((COMPLETE,), True), ((PARTIAL, COMPLETE), True), ((PARTIAL, PARTIAL), False)],
    ids=["read at once", "read the second time", "silent"],
)
def test_incomplete_observation_is_retried_once(
    observations: tuple[Any, ...], complete: bool
) -> None:
    observer: Any = FakeObserver(*observations)
    assert anyio.run(observe_with_retry, observer, observer).complete is complete
    assert observer.left == []
    assert bool(observer.slept) == (len(observations) > 1)


def test_unresponsive_staged_binary_does_not_reject_the_plan() -> None:
    """The run validates the flags again before it stops anything."""
    ready = {"3.6.14": {"etcd": "0" * 64}}
    state = edits.installed(COMPLETE, COMPLETE.hosts[0].name, "etcd", staged=ready)

    class Slow:
        requests = 0

        async def flag_errors(self, *question: object) -> tuple[str, ...]:
            Slow.requests += 1
            raise Unreachable("no response")

    slow: Any = Slow()
    assert anyio.run(validate_flags_on_hosts, state, Target(etcd="3.6.14"), slow) == ()
    assert Slow.requests >= 1
