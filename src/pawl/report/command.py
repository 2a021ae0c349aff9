"""Build a report for an upgrade that another tool performed, in the same format as for a pawl run.

The timeline is reconstructed from periodic observations of the cluster, so its resolution is the
polling interval. This module performs no I/O.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Sequence

import msgspec

from pawl.measure.reading import Judgement
from pawl.model.errors import PASSWORD
from pawl.model.facts.cluster import ClusterState, Node
from pawl.report.evidence import Interval
from pawl.report.figures import Figure, figures_of
from pawl.report.inventory import compare
from pawl.report.measured import Measured
from pawl.report.report import LOOK_BACK, Outcome, Report, StepRow, judged
from pawl.report.tracks import seen

_SECRET = re.compile(
    r"""(.*?(?:token|secret|passw|passphrase|credential|api.?key|certificate-key)[^=:]*)([=:]?)""",
    re.I | re.S,
)
"""Matches a command-line argument that names a secret, up to the start of the value."""


class Ran(msgspec.Struct, frozen=True, kw_only=True):
    """A finished external upgrade command. Times are Unix times; `until` is when measuring
    ended."""

    words: tuple[str, ...]
    start: float
    end: float
    until: float
    code: int
    by: str

    @property
    def line(self) -> str:
        """The shell-quoted command with secrets redacted, because reports are often shared."""
        redacted, redact_next = list[str](), False
        for word in self.words:
            name = _SECRET.match(word)
            safe_word = name[0] + "..." if name and name[2] else PASSWORD.sub("...", word)
            redacted.append("..." if redact_next else safe_word)
            redact_next = bool(name and word.startswith("-") and not name[2])
        return shlex.join(redacted)

    @property
    def quiet(self) -> Interval:
        """The period before the command started, which serves as the baseline for measurements."""
        return Interval(self.start - LOOK_BACK, self.start)


def report_of(
    run: str,
    ran: Ran,
    states: Sequence[ClusterState],
    measured: Measured | None,
    gates: Judgement | None = None,
) -> Report:
    """Build the report for an upgrade that an external command performed.

    Args:
        run: The ID under which the report is stored.
        ran: The finished command.
        states: Observations of the cluster from before the command until after it, oldest first.
        measured: The prober's results, or None if it did not run.
        gates: The last evaluation of the metric checks, or None if no metrics are available.
    """
    outcome: Outcome = "failed" if ran.code else "done"
    opening = f"The command ended with exit code {ran.code}."
    figures = (*figures_of(measured, ledger_open=None), *_gates(gates))
    before, after = (states[0], states[-1]) if states else (None, None)
    return Report(
        cluster=before.cluster if before else "",
        run=run,
        plan="",
        goal=ran.line,
        operator=ran.by,
        start=ran.start,
        end=ran.until,
        outcome=outcome,
        outcome_why=opening,
        resumed=0,
        verdict=judged(outcome, opening, figures, measured),
        figures=figures,
        phases=(),
        steps=(_command(ran), *_steps(states, ran)),
        approvals=(),
        tracks=seen(states),
        ledger=(),
        effects=0,
        inventory=compare(before, after),
        measured=measured,
        gates=gates,
    )


def _gates(judgement: Judgement | None) -> tuple[Figure, ...]:
    if judgement is None:
        return ()
    passed = {"pass": True, "fail": False}.get(judgement.verdict)
    description = f"metric checks {judgement.verdict}: {judgement.why}"
    return (
        Figure(name="gates", value=judgement.verdict, target="pass", ok=passed, said=description),
    )


def _command(ran: Ran) -> StepRow:
    return StepRow(
        id="command",
        phase="control-plane",
        kind="command",
        why=ran.line,
        predicted=0.0,
        start=ran.start,
        end=ran.end,
        state="failed" if ran.code else "done",
        attempts=1,
        note=f"exit code {ran.code}",
    )


_MARKS: tuple[tuple[str, Callable[[Node], bool]], ...] = (
    ("cordoned", lambda n: n.unschedulable),
    ("not ready", lambda n: not n.ready),
)


def _steps(states: Sequence[ClusterState], ran: Ran) -> list[StepRow]:
    """Return a row for each period in which a node was cordoned or not Ready, oldest first."""
    since: dict[tuple[str, str], float] = {}
    rows: list[StepRow] = []
    for state in (s for s in states if s.nodes):
        now = {(n.name, kind) for n in state.nodes for kind, applies in _MARKS if applies(n)}
        for key in since.keys() - now:
            rows.append(_marked(*key, since.pop(key), state.taken_at, over=True))
        for key in now:
            since.setdefault(key, state.taken_at)
    rows += [_marked(*key, at, ran.until, over=False) for key, at in since.items()]
    return sorted(rows, key=lambda row: (row.start or 0.0, row.id))


def _marked(node: str, kind: str, start: float, end: float, *, over: bool) -> StepRow:
    return StepRow(
        id=f"{node} {kind}",
        phase="nodes",
        kind=f"node {kind}",
        why=f"{node} was {kind}.",
        predicted=0.0,
        start=start,
        end=end,
        state="done" if over else "running",
        attempts=1,
        note="" if over else "still in this state at the end",
    )
