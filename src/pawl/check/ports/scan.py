"""Interfaces for streaming scan data from a live cluster as small records, called facts."""

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Protocol

import msgspec

from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import ScanFact
from pawl.check.scan.requests import AUDIT_DAYS
from pawl.check.scan.storage_versions import AtRiskResource
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.config import Config
from pawl.core.release_data.rows import Api

FactSink = Callable[[Iterable[ScanFact]], None]
"""A callback that receives the records of a cluster scan in batches. Each batch is freed before the
next is read."""


class AuditLogs(msgspec.Struct, frozen=True, kw_only=True):
    """Options for reading audit logs, which are read from control plane nodes and local files."""

    files: tuple[Path, ...] = ()
    """Local audit log files to read in addition to those on the control plane nodes."""
    days: float = AUDIT_DAYS
    """The number of days of rotated audit logs to read."""

    def __post_init__(self) -> None:
        if not self.days >= 0:
            raise ConfigError(
                "the command line", [f"--audit-days {self.days:g}: must be 0 or greater"]
            )


class ScanSource(Protocol):
    async def read(self, take: FactSink) -> None:
        """Read all scan records from the cluster and pass them to the callback `take`. Records
        about the served APIs are passed before any records that depend on them.

        The scan is read-only and never calls a deprecated API version, so it does not appear in the
        metrics and audit logs that it reads. A source that fails produces an `UnavailableSource`
        record instead of an exception.
        """
        ...


class ObjectSource(Protocol):
    """Reads whole objects for the rollback readiness checks."""

    def objects(self, versions: Sequence[Api]) -> AsyncIterator[tuple[Api, dict[str, Any]]]:
        """Yield the objects of one resource, in the first of `versions` that the cluster serves.

        Raises:
            PawlError: The resource is served, but could not be listed.
        """
        ...

    async def storage_versions(self, resources: Sequence[AtRiskResource]) -> tuple[ScanFact, ...]:
        """Find the objects that etcd stores in one of the given API versions."""
        ...


class ScannableCluster(Protocol):
    """A cluster that can be scanned."""

    @property
    def config(self) -> Config: ...

    def scan_source(
        self, verdicts: ApiVerdicts, state: ClusterState, logs: AuditLogs
    ) -> ScanSource:
        """Return the cluster's scan data source. `state` is used to locate the audit logs."""
        ...
