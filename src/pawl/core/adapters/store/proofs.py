"""Store the latest result of `pawl verify --backtest`, which tests the metric health checks against
historical data, in the journal."""

from __future__ import annotations

from pawl.core.model.events import Backtested
from pawl.core.model.verification import BacktestResult
from pawl.core.ports.journal import Journal


class Proofs:
    """Loads and saves the result of testing the metric health checks against historical data (a
    backtest)."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def load(self) -> BacktestResult | None:
        """Return the latest result of testing the metric health checks against historical data, or
        None if there is none. Results that this version of pawl cannot decode are skipped."""
        stored = self._journal.find(Backtested)
        return stored[-1].result if stored else None

    def save(self, history: BacktestResult) -> None:
        self._journal.append(Backtested(at=history.at, run="", result=history))
