"""The part of a session that needs no connection to the cluster."""

import os
from collections.abc import Collection
from contextlib import AbstractContextManager, AsyncExitStack
from functools import cached_property
from pathlib import Path

from pawl.core.model.environment import NO_CLUSTER, for_cluster
from pawl.core.model.settings.config import Config
lazy from pawl.app.factories.store import create_lock, create_prober, open_journal, state_directory
lazy from pawl.app.session.journal_fallback import JournalFallback
lazy from pawl.core.adapters.artifacts.factory import artifact_store
lazy from pawl.core.adapters.clock import SystemClock
lazy from pawl.core.adapters.config.schedule_file import ScheduleFile
lazy from pawl.core.adapters.store import SqliteJournal
lazy from pawl.core.adapters.store.own_plans import OwnPlanFiles
lazy from pawl.core.kubeconfig.pinned import PinnedKubeconfig
lazy from pawl.core.ports.artifacts import Artifacts
lazy from pawl.core.ports.clock import Clock
lazy from pawl.core.ports.journal import Journal, OwnPlans
lazy from pawl.core.ports.lock import LocalLock
lazy from pawl.core.ports.prober import Prober
lazy from pawl.infra.aws.api import BotoClient
lazy from pawl.infra.git import Git
lazy from pawl.output.logs import log_to_file


class LocalSession:
    """The configuration, journal, lock and artifacts of one cluster.

    Relative paths in pawl.yaml have already been made absolute.
    """

    def __init__(
        self,
        config: Config,
        path: Path,
        stack: AsyncExitStack,
        files: ScheduleFile | None = None,
        fallback: JournalFallback | None = None,
    ) -> None:
        self.config = config
        self.path = path
        self._stack, self._files, self._fallback = stack, files, fallback

    @cached_property
    def state_dir(self) -> Path:
        """Return the state directory, which contains this cluster's journal and the records of its
        upgrade runs. It is created on first use."""
        return state_directory(self.config)

    def read_schedule(self) -> None:
        """Reload the maintenance windows and change freezes from disk into `config`."""
        if self._files is not None:
            self.config = self._files.reload(self.config)

    def debug_log(self, run: str) -> AbstractContextManager[Path]:
        """Write the run's debug log during the block, and yield its path."""
        return log_to_file(self.state_dir, run)

    @cached_property
    def _pinned_kubeconfig(self) -> PinnedKubeconfig:
        pinned = PinnedKubeconfig(Path(self.config.api.kubeconfig), self.config.api.endpoint)
        self._stack.callback(pinned.close)
        return pinned

    @property
    def kubeconfig(self) -> os.PathLike[str]:
        """Return the kubeconfig of all child processes, which contains only this cluster."""
        return Path(NO_CLUSTER) if self.config.simulator else self._pinned_kubeconfig

    def child_environment(self, kept: Collection[str] = ()) -> dict[str, str]:
        """Return the environment variables for a child process, including `kubeconfig`. The
        variables in `kept` may select another cluster."""
        pinned = {n: v for n, v in self._aws_variables.items() if not (n in kept and os.getenv(n))}
        return for_cluster(os.environ, os.fspath(self.kubeconfig), kept) | pinned

    @cached_property
    def aws(self) -> BotoClient:
        """Return the client that all of this process's AWS calls share."""
        return BotoClient(self.config.aws.region)

    @property
    def _uses_aws(self) -> bool:
        config, balancer = self.config, self.config.load_balancer
        is_balanced = balancer is not None and balancer.kind in ("aws-nlb", "aws-elb")
        is_named = bool(config.aws.region) or any(group.asg for group in config.groups)
        return not config.simulator and (is_balanced or is_named)

    @cached_property
    def _aws_variables(self) -> dict[str, str]:
        return self.aws.child_variables() if self._uses_aws else {}

    @cached_property
    def clock(self) -> Clock:
        return SystemClock()

    @cached_property
    def journal(self) -> Journal:
        if self._fallback is None:
            return self._stored_journal
        return self._fallback.wrap(lambda: self._stored_journal)

    @cached_property
    def _stored_journal(self) -> Journal:
        journal = open_journal(self.config)
        if isinstance(journal, SqliteJournal):
            self._stack.callback(journal.close)
        return journal

    @cached_property
    def own_plans(self) -> OwnPlans:
        return OwnPlanFiles(self.state_dir / "own-plans")

    @cached_property
    def lock(self) -> LocalLock:
        return create_lock(self.config, self.journal)

    @cached_property
    def prober(self) -> Prober:
        return create_prober(self.config, self._pinned_kubeconfig)

    @cached_property
    def repository(self) -> Git:
        return Git(self.path.parent)

    @cached_property
    def artifacts(self) -> Artifacts:
        kubelet = self.config.layout.kubelet
        return artifact_store(self.config.artifacts, kubelet=kubelet).artifacts
