"""The events that a run journals, and the duplicates that it omits."""

from types import SimpleNamespace
from typing import Any

from pawl.core.engine.run_journal import RunJournal, RunListener
from pawl.core.model import replay
from pawl.core.model.events import AnyEvent, RunEnded, RunStarted, StepDone, StepFailed, Waiting
from pawl.simulator.journal import MemoryJournal

GUARD: Any = SimpleNamespace(epoch=1)
CLOCK: Any = SimpleNamespace(now=lambda: 7.0)


def test_step_completion_resets_the_wait_even_if_the_reason_is_unchanged() -> None:
    """The timeout counts from the next `Waiting` event. Without one, it would never expire."""
    journal = MemoryJournal()
    run_journal = RunJournal(journal, CLOCK, GUARD, "r", RunListener())
    for _ in range(3):
        run_journal.waiting("soak", "host etcd-2 could not be read.", unhealthy=True)
    assert [type(e) for e in journal.events("r")] == [Waiting], "a reason is journaled only once"
    run_journal.append(StepDone(step="upgrade", note="", **run_journal.stamp()))
    assert run_journal.view().waiting_since is None
    run_journal.waiting("soak", "host etcd-2 could not be read.", unhealthy=True)
    assert run_journal.view().waiting_since == 7.0


def test_waiting_for_an_operator_does_not_count_toward_the_timeout() -> None:
    run_journal = RunJournal(MemoryJournal(), CLOCK, GUARD, "r", RunListener())
    run_journal.waiting("gate", "it needs an approval.")
    assert run_journal.view().waiting_since is None
    run_journal.waiting("gate", "host etcd-2 could not be read.", unhealthy=True)
    run_journal.waiting("upgrade", "pods are leaving.")
    assert run_journal.view().waiting_since == 7.0, "another step's wait must not reset it"
    run_journal.waiting("gate", "it needs an approval.")
    assert run_journal.view().waiting_since is None, "the problem is resolved"


def test_run_state_is_updated_incrementally() -> None:
    """With 100,000 events, each full read took 80 ms, several times per second per active node."""
    journal = MemoryJournal()
    read: list[int] = []
    since = journal.since

    def counted(mark: int, *runs: str) -> tuple[tuple[AnyEvent, ...], int]:
        events, mark = since(mark, *runs)
        read.append(len(events))
        return events, mark

    journal.since = counted  # type: ignore[method-assign]
    run_journal = RunJournal(journal, CLOCK, GUARD, "r", RunListener())
    for number in range(50):
        run_journal.append(StepDone(step=f"step-{number}", **run_journal.stamp()))
        for _ in range(3):
            assert len(run_journal.view().done) == number + 1
    assert sum(read) == 50


def test_events_from_a_superseded_process_are_ignored() -> None:
    """With a shared journal, a suspended process times out before it notices that it is fenced."""
    first, second = (RunStarted(at=1.0, run="r", epoch=n, plan="p", operator="") for n in (1, 2))
    late = [
        StepFailed(at=9.0, run="r", epoch=1, step="upgrade", why="It took too long."),
        RunEnded(at=9.0, run="r", epoch=1, outcome="failed", why="It took too long."),
    ]
    done = RunEnded(at=8.0, run="r", epoch=2, outcome="done", why="")
    assert replay.fold([first, second, *late]) == replay.fold([first, second])
    assert replay.fold([first, done, *late]).outcome == "done", "run lists read only these events"
