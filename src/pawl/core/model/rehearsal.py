"""The result of a rehearsal: an upgrade and its rollback, run on a copy of the cluster's data.

`pawl.rehearsal` produces the result, and the journal stores it as evidence for one plan. A result
contains object names and field paths, but never the values of fields.
"""

import enum
from typing import Literal

import msgspec

from pawl.core.model.binaries import Binaries
from pawl.core.model.findings import Finding

ACCEPT_FAILURE = "failed-rehearsal"
"""The name of the approval with which an operator accepts the findings of a failed rehearsal."""

StageName = Literal[
    "prepare", "control", "api-server", "target", "write-back", "emulation", "rollback"
]


class Verdict(enum.StrEnum):
    """The overall result. A rehearsal is inconclusive (`NOT_REHEARSED`) if the sandbox could not
    run the cluster's current version, because a later failure would then prove nothing. It is
    also inconclusive if timeouts could have hidden a failure."""

    PASSED = "passed"
    FAILED = "failed"
    NOT_REHEARSED = "not-rehearsed"


class StageResult(msgspec.Struct, frozen=True, kw_only=True):
    """One stage of a rehearsal.

    Attributes:
        version: The version of the API server binary in this stage, such as "1.34.0".
        status: "failed" if the control plane did not work: a component exited or never started
            working, or stored objects could not be read. A stage that only has other findings,
            such as restarted workloads, is "completed".
        hop: The Kubernetes version that the stage's part of the upgrade leads to. A rollback
            stage reverts this version. It is "" for the stages before the first upgrade.
        seconds: The duration of the stage.
        findings: The problems that first appeared in this stage.
        restarted: The workloads whose pods were replaced, as "Kind namespace/name".
    """

    name: StageName
    version: str
    status: Literal["completed", "failed", "skipped"]
    hop: str = ""
    seconds: float = 0.0
    findings: tuple[Finding, ...] = ()
    restarted: tuple[str, ...] = ()


class Rehearsal(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one rehearsal, and the inputs that it is valid for.

    Attributes:
        reason: Why the verdict is `NOT_REHEARSED`, and how to fix it. Otherwise "", unless a
            rehearsal of only a rollback is incomplete: its findings can be waived.
        not_rehearsed: Everything that the rehearsal did not cover, one phrase per item.
        replaced_flags: The flags that differed from production, as "component --flag".
        snapshot_revision: The etcd revision of the snapshot.
        binaries: The checksums of the binaries that ran.
        plan: The digest of the plan that was rehearsed.
        at: The Unix time at which the rehearsal ended.
    """

    verdict: Verdict
    reason: str = ""
    stages: tuple[StageResult, ...] = ()
    not_rehearsed: tuple[str, ...] = ()
    replaced_flags: tuple[str, ...] = ()
    snapshot_revision: int = 0
    snapshot_sha256: str = ""
    binaries: tuple[Binaries, ...] = ()
    plan: str = ""
    at: float = 0.0

    @property
    def findings(self) -> tuple[Finding, ...]:
        """Return the findings of all stages, most severe first."""
        found = (finding for stage in self.stages for finding in stage.findings)
        return tuple(sorted(found, key=lambda finding: finding.severity.rank))

    @property
    def failed_rollbacks(self) -> frozenset[str]:
        """Return the Kubernetes versions from which the rollback did not work."""
        return frozenset(
            stage.hop
            for stage in self.stages
            if (stage.name, stage.status) == ("rollback", "failed")
        )
