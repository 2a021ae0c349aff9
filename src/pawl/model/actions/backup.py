"""A snapshot of etcd."""

from __future__ import annotations

from pawl.model.actions.action import Action
from pawl.model.names import Name


class BackupEtcd(Action, frozen=True, kw_only=True, tag="backup-etcd"):
    """Save a snapshot from `host`'s member, prove it by a restore into a throw-away directory."""

    SECONDS = 1.0  # field: save 0.9 s and restore 0.7 s for 126 MB

    host: Name

    @property
    def place(self) -> str:
        return ""  # it only reads there

    @property
    def touches(self) -> tuple[str, ...]:
        return (self.host,)
