"""The interface through which operations such as plan and run access a cluster. It exposes only
abstract interfaces, never their implementations.

`pawl.app.session.complete.Session` implements it for a real cluster that a pawl.yaml describes, and
`pawl.simulator.cluster.SimSession` implements it for the simulator.
"""

from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

from pawl.app.check.plan_evidence import PreflightCluster
from pawl.check.ports.scan import ObjectSource
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Plan
from pawl.core.ports.journal import OwnPlans
from pawl.core.ports.lock import LocalLock
from pawl.core.verify.checks.pack_runner import PackRunner


class Cluster(PreflightCluster, Protocol):
    @property
    def lock(self) -> LocalLock:
        """Return the lock that allows only one local pawl process to change this cluster."""
        ...

    @property
    def own_plans(self) -> OwnPlans: ...

    def object_source(self, state: ClusterState, host: str) -> ObjectSource:
        """Return a reader of the objects that the API server on `host` serves."""
        ...

    async def unmatched_names(self, state: ClusterState, plan: Plan) -> tuple[Finding, ...]:
        """Return a warning for each configured file, program or name that matches nothing."""
        ...

    def sandbox_blocker(self) -> str | None:
        """Return why no sandbox can run this cluster's control plane, or None if one can."""
        ...

    def read_schedule(self) -> None:
        """Reload the maintenance windows and change freezes from disk into `config`.

        Raises:
            ConfigError: A file is invalid. The previous schedule stays in effect.
        """
        ...

    @property
    def path(self) -> Path:
        """The path of pawl.yaml."""
        ...

    def debug_log(self, run: str) -> AbstractContextManager[Path | None]:
        """Write the upgrade run's debug log while the `with` block executes. Yield the log's path,
        or None if the cluster is simulated."""
        ...

    def cached_lists(self) -> AbstractContextManager[None]:
        """Cache Kubernetes API list responses until the block ends.

        Observing the cluster always fetches fresh data.
        """
        ...

    @property
    def pack_runners(self) -> tuple[PackRunner, ...]:
        """Return a runner for each verification pack (a file that lists user-defined checks)
        configured in `policy.packs`."""
        ...
