"""Run the checks in the user's verification packs (lists of test scripts and load tests) before,
during and after an upgrade run.

A failed check blocks the run if it fails beforehand, pauses it if it fails during the run, and sets
the exit code if it fails afterward. A check that cannot be executed is an error and never counts as
a pass: it blocks the run beforehand, and pauses it if the check has passed before.
"""

import hashlib
import math
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import anyio
import msgspec

from pawl.app.cluster import Cluster
from pawl.core.adapters.command_output import save_output
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import Refused
from pawl.core.model.events import PackResults, Paused, of_type
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Plan
from pawl.core.model.redaction import redact_messages
from pawl.core.model.verification import Outcome, Phase
from pawl.core.verify.analysis.pack import worst


def fault_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a plan warning for each chaos experiment. Its UID is the checksum of the definition."""
    for runner in cluster.pack_runners:
        for check in (c for c in runner.pack.checks if c.chaos or c.chaos_mesh):
            target = check.machine or f"{check.namespace}/{check.selector}"
            fault = runner.manifests.get(check.name) or f"{check.chaos} on {target}"
            found = finding(
                Code.FAULT_INJECTION,
                f"check {runner.pack.pack}/{check.name}",
                f"injects a fault for {check.seconds:g} s {' and '.join(check.when)} the run: "
                f"{fault}.",
            )
            uid = hashlib.sha256(msgspec.json.encode((check, fault))).hexdigest()
            yield msgspec.structs.replace(found, uid=uid)


def require_approved_faults(cluster: Cluster, plan: Plan) -> None:
    """Raise `Refused` if a pack has a chaos experiment that the plan does not show."""
    if added := [f for f in fault_findings(cluster) if redact_messages(f) not in plan.findings]:
        remedy = "Revert the change to the pack or to `policy.packs`, or create a new plan."
        raise Refused(
            [f"{f.code} {f.subject} injects a fault that the plan lacks. {remedy}" for f in added]
        )


def record_outcomes(cluster: Cluster, run: str, outcomes: Sequence[Outcome]) -> None:
    """Write verification check outcomes to the journal, so that they appear in the report.

    The output of a check can contain secrets, so it goes to a private file instead.
    """
    for each in outcomes:
        if each.output:
            name = f"check.{each.check}.{each.phase}.{each.verdict}"
            save_output(Path(cluster.config.state), name, each.output)
    if outcomes:
        public = tuple(msgspec.structs.replace(each, output="") for each in outcomes)
        cluster.journal.append(PackResults(at=cluster.clock.now(), run=run, outcomes=public))


async def run_checks(
    cluster: Cluster, run: str, phase: Phase, notify: Callable[[str], None]
) -> tuple[Outcome, ...]:
    """Run the user-defined verification checks for one phase of an upgrade, record the outcomes in
    the journal, and return them."""
    due = [
        (runner, check)
        for runner in cluster.pack_runners
        for check in runner.pack.checks_for(phase)
    ]
    if phase == "after":
        _record_pending_checks(cluster, run)
    outcomes: list[Outcome] = []
    for runner, check in due:
        outcome = await runner.one(check, phase)
        notify(f"{outcome.verdict}: {outcome.why}")
        outcomes.append(outcome)
    record_outcomes(cluster, run, outcomes)
    return tuple(outcomes)


async def require_pre_run_checks(cluster: Cluster, run: str, notify: Callable[[str], None]) -> None:
    """Run the user-defined checks that precede an upgrade, and raise `Refused` unless all of them
    pass. A resumed run skips these checks."""
    if read_run_state(cluster.journal, run).run:
        return
    outcomes = await run_checks(cluster, run, "before", notify)
    if worst(outcomes) in ("fail", "error"):
        raise Refused([o.why for o in outcomes if o.verdict != "pass"])
    _record_pending_checks(cluster, run)


def _record_pending_checks(cluster: Cluster, run: str) -> None:
    """Record the post-run checks as errors, so that a crash cannot leave a run that looks clean."""
    message = "{} did not finish. Run `pawl run` with the same plan to repeat it."
    pending = [
        Outcome(check=check.name, phase="after", verdict="error", why=message.format(check.name))
        for runner in cluster.pack_runners
        for check in runner.pack.checks_for("after")
    ]
    record_outcomes(cluster, run, pending)


class OutcomeRecorder:
    """Records the outcomes of the verification checks that repeat during a run."""

    def __init__(self, cluster: Cluster, run: str) -> None:
        self._cluster = cluster
        self._run = run
        self._last: dict[str, str] = {}
        earlier = of_type(cluster.journal.events(run), PackResults)
        outcomes = (o for event in earlier for o in event.outcomes if o.phase != "after")
        self._earlier = {o.check: o.verdict for o in outcomes}

    def record(self, outcome: Outcome) -> None:
        """Record a verification check's result if it differs from the previous one, and pause the
        upgrade if the check has started to fail or can no longer run."""
        if self._last.get(outcome.check) == outcome.verdict:
            return
        previous = (self._earlier | self._last).get(outcome.check)
        self._last[outcome.check] = outcome.verdict
        record_outcomes(self._cluster, self._run, [outcome])
        is_broken = (previous, outcome.verdict) == ("pass", "error")
        # The end of a run cancels its checks, which can cause an error.
        if outcome.verdict == "fail" or (
            is_broken and anyio.current_effective_deadline() > -math.inf
        ):
            at = self._cluster.clock.now()
            why = f"A verification pack failed: {outcome.why}"
            self._cluster.journal.append(Paused(at=at, run=self._run, why=why, by="packs"))
