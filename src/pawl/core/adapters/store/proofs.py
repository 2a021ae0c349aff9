"""Store the latest result of `pawl verify --backtest`, which tests the metric health checks against
historical data, in the journal."""

from __future__ import annotations

import msgspec

from pawl.core.model.events import Evidence
from pawl.core.ports.journal import Journal
from pawl.core.verify.analysis.replay import BacktestResult

EVIDENCE_NAME = "metric-backtest"


class Proofs:
    """Loads and saves the result of testing the metric health checks against historical data (a
    backtest)."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def load(self) -> BacktestResult | None:
        """Return the latest result of testing the metric health checks against historical data, or
        None if there is none or this version of pawl cannot decode it."""
        stored = self._journal.evidence(EVIDENCE_NAME)
        try:
            return msgspec.json.decode(stored[-1].data, type=BacktestResult) if stored else None
        except msgspec.DecodeError:
            return None

    def save(self, history: BacktestResult) -> None:
        data = msgspec.json.encode(history).decode()
        self._journal.append(Evidence(at=history.at, run="", name=EVIDENCE_NAME, data=data))
