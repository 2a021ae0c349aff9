"""One cluster as the use cases see it: every port that they need, and no adapter.

`pawl.app.wiring.Session` is one, made of a pawl.yaml; `pawl.simulator.cluster.SimSession` another.
"""

from __future__ import annotations

from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

from pawl.compat.app.plan_evidence import Looked
from pawl.gates.pack_runner import PackRunner
from pawl.ports.journal import OwnPlans
from pawl.ports.lock import LocalLock
from pawl.ports.prober import Prober


class Cluster(Looked, Protocol):
    @property
    def lock(self) -> LocalLock:
        """Return the lock that lets only one pawl on this machine run something here."""
        ...

    @property
    def own_plans(self) -> OwnPlans: ...

    @property
    def prober(self) -> Prober | None:
        """Return the prober, None if nothing can measure from outside, as in the simulator."""
        ...

    def read_schedule(self) -> None:
        """Take the windows and freezes that are written now into `config`.

        Raises ConfigError, and keeps those from before, while a file has a mistake.
        """
        ...

    def debug_log(self, run: str) -> AbstractContextManager[Path | None]:
        """Write the run's debug log during the block. Yields its path, or None if simulated."""
        ...

    def gathering(self) -> AbstractContextManager[None]:
        """Ask the Kubernetes API for each list only once until the end of the block.

        An observation always reads anew.
        """
        ...

    @property
    def packers(self) -> tuple[PackRunner, ...]:
        """Return the verification packs of `policy.packs`."""
        ...
