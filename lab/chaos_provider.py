"""The class that `chaos_provider` names in the pawl.yaml of a lab."""

from contextlib import AbstractAsyncContextManager

from lab.chaos import Chaos
from lab.labs import open_lab
from pawl.core.model.settings.config import Config
from pawl.core.verify.analysis.pack import Check


class LabChaos:
    """Injects faults into the lab that has the cluster's name."""

    def __init__(self, config: Config) -> None:
        self._lab = open_lab(config.cluster)

    def inject_fault(self, check: Check) -> AbstractAsyncContextManager[str]:
        """Run the chaos experiment of a verification pack's check while the context is active."""
        return Chaos(self._lab)(check)
