"""The action that takes an etcd snapshot."""

from pawl.core.model.actions.action import Action
from pawl.core.model.names import Name


class BackupEtcd(Action, frozen=True, kw_only=True, tag="backup-etcd"):
    """Save an etcd snapshot from the member on `host`, and verify the snapshot with a test
    restore."""

    SECONDS = 8.0  # Measured: 1 to 14 s. Saving and restoring 126 MB takes only 1.6 s.

    host: Name

    @property
    def location(self) -> str:
        return ""  # The step does not disrupt the host.

    @property
    def affected_hosts(self) -> tuple[str, ...]:
        return (self.host,)

    @property
    def can_cause_regression(self) -> bool:
        return False
