"""Kill and restart a command until it completes, and report any work that was repeated."""

from __future__ import annotations

import random
import subprocess
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import count
from time import sleep

from pawl.core.model.events import AnyEvent, EffectDone, StepDone

REPEATABLE_EFFECTS = ("snapshot", "drain-balancer", "enable-balancer")


def run_with_kills(
    start: Callable[[], subprocess.Popen[str]],
    events: Callable[[], Sequence[AnyEvent]],
    rng: random.Random,
    kills: int,
    max_delay: float,
) -> int:
    """Restart the command until it exits normally, and return the number of kills.

    Each of the first `kills` attempts receives SIGKILL at a random time within `max_delay` seconds
    of its first journal event (which can take a minute on a busy host).
    Prints the step that each kill interrupted.
    """
    print("| kill | after (s) | interrupted step |")
    print("| --- | --- | --- |")
    for number in count(1):
        delay = rng.uniform(0, max_delay) if number <= kills else None
        event_count = len(events())
        job = start()
        while job.poll() is None and len(events()) == event_count:
            sleep(0.2)
        try:
            output, _ = job.communicate(timeout=delay)
        except subprocess.TimeoutExpired:
            job.kill()
            job.wait()
            step = next((s for e in reversed(events()) if (s := getattr(e, "step", ""))), "")
            cells = f"{delay:.1f} | {step or 'before the run'}"
            print(f"| {number} | {cells} |", flush=True)
            continue
        if job.returncode:
            raise RuntimeError(output)
        return number - 1
    raise AssertionError("unreachable")


def repeated_work(events: Iterable[AnyEvent]) -> list[str]:
    """Return the steps and effects that the journal records as completed more than once.

    Two repetitions are allowed. A snapshot that was not verified before the kill is taken again. An
    API server that was drained but not stopped serves traffic in the meantime and is drained again.
    """
    done = Counter(
        e.step if isinstance(e, StepDone) else f"{e.step}: {e.effect} {e.target}"
        for e in events
        if isinstance(e, StepDone)
        or (isinstance(e, EffectDone) and e.effect not in REPEATABLE_EFFECTS)
    )
    return [name for name, times in done.items() if times > 1]
