"""What a run writes down, and what it need not write twice."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from pawl.core.engine.run_journal import RunJournal, RunListener
from pawl.core.model import run_state
from pawl.core.model.events import AnyEvent, RunEnded, RunStarted, StepDone, StepFailed, Waiting
from pawl.simulator.journal import MemoryJournal

GUARD: Any = SimpleNamespace(epoch=1)
CLOCK: Any = SimpleNamespace(now=lambda: 7.0)


def test_the_end_of_a_step_ends_a_wait_though_its_reason_stays() -> None:
    """Patience counts from the first `Waiting` after it: without one it would never run out."""
    journal = MemoryJournal()
    record = RunJournal(journal, CLOCK, GUARD, "r", RunListener())
    for _ in range(3):
        record.waiting("soak", "host etcd-2 could not be read.", trouble=True)
    assert [type(e) for e in journal.events("r")] == [Waiting], "a reason is journalled once"
    record.append(StepDone(step="upgrade", note="", **record.stamp()))
    assert record.view().waiting_since is None
    record.waiting("soak", "host etcd-2 could not be read.", trouble=True)
    assert record.view().waiting_since == 7.0


def test_what_a_person_lets_wait_is_no_trouble_of_the_cluster() -> None:
    record = RunJournal(MemoryJournal(), CLOCK, GUARD, "r", RunListener())
    record.waiting("gate", "it needs an approval.")
    assert record.view().waiting_since is None
    record.waiting("gate", "host etcd-2 could not be read.", trouble=True)
    record.waiting("upgrade", "pods are leaving.")
    assert record.view().waiting_since == 7.0, "of another step"
    record.waiting("gate", "it needs an approval.")
    assert record.view().waiting_since is None, "the trouble is over"


def test_a_long_run_costs_no_more_to_look_at_than_a_short_one() -> None:
    """With 100,000 events a look took 80 ms, several times a second for each node at work."""
    journal = MemoryJournal()
    read: list[int] = []
    since = journal.since

    def counted(mark: int, *runs: str) -> tuple[tuple[AnyEvent, ...], int]:
        news, mark = since(mark, *runs)
        read.append(len(news))
        return news, mark

    journal.since = counted  # type: ignore[method-assign]
    record = RunJournal(journal, CLOCK, GUARD, "r", RunListener())
    for number in range(50):
        record.append(StepDone(step=f"step-{number}", **record.stamp()))
        for _ in range(3):
            assert len(record.view().done) == number + 1
    assert sum(read) == 50


def test_who_slept_while_another_took_over_does_not_end_the_run_of_that_one() -> None:
    """Where machines share the journal: its deadlines have passed before it finds itself fenced."""
    first, second = (RunStarted(at=1.0, run="r", epoch=n, plan="p", operator="") for n in (1, 2))
    late = [
        StepFailed(at=9.0, run="r", epoch=1, step="upgrade", why="It took too long."),
        RunEnded(at=9.0, run="r", epoch=1, outcome="failed", why="It took too long."),
    ]
    done = RunEnded(at=8.0, run="r", epoch=2, outcome="done", why="")
    assert run_state.fold([first, second, *late]) == run_state.fold([first, second])
    assert run_state.fold([first, done, *late]).outcome == "done", "as a list reads it"
