"""What a run did and what its users felt, out of the journal and the prober's records."""

from __future__ import annotations

from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING

import msgspec
from anyio import to_thread

from pawl.app.selection import latest
from pawl.engine.run_journal import APPROVALS
from pawl.measure.pack import Outcome, not_passed
from pawl.model.errors import PawlError
from pawl.model.events import Approved, Evidence, RunStarted, kept
from pawl.ports.journal import Journal
from pawl.report.figures import tells_of_data
from pawl.report.measured import measure
from pawl.report.report import Report, build, quiet, window
from pawl.rules.run_view import fold
from pawl.rules.standing import to_accept

if TYPE_CHECKING:  # which loads all that an upgrade needs
    from pawl.app.cluster import Cluster

RUNS = 10
"""Newest runs among which those are looked for that brought what a cluster has."""
AGAINST = "against"
"""Name of the evidence of what users felt of a run, as who drove it measured that."""


class Doubt(msgspec.Struct, frozen=True, kw_only=True):
    """What speaks against doing elsewhere what a run has done here. `lost`: data were lost, or
    differ, and nobody can accept that. Anything else somebody may approve by the run's name."""

    run: str
    plan: str
    why: str
    lost: bool = False

    @property
    def command(self) -> str:
        return to_accept(self.run)

    @property
    def sentence(self) -> str:
        if self.lost:
            return f"{self.why} Nobody can accept that."
        return f"{self.why} Somebody must accept that: {self.command}."


def against(cluster: Cluster, run: str) -> Doubt | None:
    """Return what the report on a run that is done says against doing the same elsewhere, None for
    nothing. Where machines share their journal, each that drove it has said so there: what it
    measured stays with it."""
    events = cluster.journal.events(run)
    said = kept(events, AGAINST, list[str])
    felt = chain.from_iterable(said) if said else report_on(cluster, run).verdict.broken
    checks = not_passed(chain.from_iterable(kept(events, "packs", tuple[Outcome, ...])))
    told = dict.fromkeys(said.rstrip(".") for said in (*felt, *(check.why for check in checks)))
    if not told:
        return None
    why = f"{'. '.join(told)}."
    return Doubt(run=run, plan=fold(events).plan, why=why, lost=any(map(tells_of_data, told)))


def brought(journal: Journal) -> dict[str, str]:
    """Return the run that has brought the present release of each product: the newest whose plan
    found another one. What users felt of etcd's is in no report on a later run of Kubernetes."""
    found: dict[str, str] = {}
    for run in journal.runs()[:RUNS]:
        with suppress(KeyError, PawlError):  # its plan is gone, or of a pawl that is too different
            plan = journal.plan(fold(journal.ends(run, 1)).plan, past=True)
            for product, release in plan.releases.items():
                if plan.source.releases.get(product) != release:
                    found.setdefault(product, run)
    return found


async def keep_against(cluster: Cluster, run: str) -> None:
    """Write down what was measured here that speaks against a run, for the other machines. To read
    hours of records takes seconds, in a thread: this process keeps the Leases of other runs too."""
    report = await to_thread.run_sync(report_on, cluster, run)
    data = msgspec.json.encode(report.verdict.broken).decode()
    cluster.journal.append(Evidence(at=cluster.clock.now(), run=run, name=AGAINST, data=data))


def report_on(cluster: Cluster, run: str = "") -> Report:
    """Return the report on one run (default: the newest). Raises PawlError when there is none."""
    journal = cluster.journal
    runs = journal.runs()
    chosen = run or latest(journal, "")
    written = journal.since(0, APPROVALS, chosen)[0] if chosen in runs else ()
    events = [e for e in written if e.run == chosen]
    started = next((e for e in events if isinstance(e, RunStarted)), None)
    if started is None:
        known = ", ".join(runs[:5]) or "none"
        raise PawlError(f"no run {chosen!r} is in the journal; known: {known} (see `pawl runs`)")
    plan = journal.plan(started.plan, past=True)
    everything = [  # in the order of writing: clocks of several machines may differ
        e
        for e in written
        if e.run == chosen or (isinstance(e, Approved) and e.digest == plan.digest)
    ]
    if cluster.prober is None:
        return build(plan, everything, None, cluster.config.layout)
    start, end = window(everything, started.at)
    earlier = (journal.events(r)[-1].at for r in runs[runs.index(chosen) + 1 :][:1])
    before = quiet(events, max(earlier, default=0.0))
    records = cluster.prober.records(min(start, before.start), end)
    return build(plan, everything, measure(records, start, end, before), cluster.config.layout)
