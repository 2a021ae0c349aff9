"""Store the latest result of `pawl verify --backtest`, the backtest of the metric checks, in the
journal."""

from __future__ import annotations

import msgspec

from pawl.core.model.events import Evidence
from pawl.core.ports.journal import Journal
from pawl.core.verify.analysis.replay import BacktestResult

EVIDENCE_NAME = "metric-backtest"


class Proofs:
    """Loads and saves the backtest of the metric checks."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def load(self) -> BacktestResult | None:
        """Return the latest backtest, or None if there is none or this version of pawl cannot
        decode it."""
        stored = self._journal.evidence(EVIDENCE_NAME)
        try:
            return msgspec.json.decode(stored[-1].data, type=BacktestResult) if stored else None
        except msgspec.DecodeError:
            return None

    def save(self, history: BacktestResult) -> None:
        data = msgspec.json.encode(history).decode()
        self._journal.append(Evidence(at=history.at, run="", name=EVIDENCE_NAME, data=data))
