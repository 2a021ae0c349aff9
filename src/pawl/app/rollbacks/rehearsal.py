"""Rehearse a rollback only once, although its preview, its approval and its start all check it."""

import hashlib
from collections.abc import Sequence

import msgspec

from pawl.app.cluster import Cluster
from pawl.app.rehearsals.rehearse import rehearse_rollback
from pawl.check.adapters.rollback import unread_source
from pawl.check.rollback.objects import ObjectCheck
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.errors import ArtifactError, PawlError
from pawl.core.model.events import Rehearsed
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import Rehearsal, Verdict
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.waivers import Waiver
from pawl.core.ports.artifacts import ArtifactProgress, ProgressCallback, ignore_progress
from pawl.core.ports.inuse import HostConfigSnapshot

MAX_AGE_SECONDS = 3600.0
"""A rehearsal also covers kinds whose changes pawl does not track, so its result expires."""


class RollbackRehearsal:
    """The rehearsal of one rollback, for the current flags and the objects that were checked."""

    def __init__(
        self,
        cluster: Cluster,
        plan: Plan,
        state: ClusterState,
        readings: Sequence[HostConfigSnapshot],
        objects: ObjectCheck,
    ) -> None:
        self._cluster, self._plan, self._state = cluster, plan, state
        self._readings, self._downgrade = readings, objects.downgrade
        flags = {each.flag for r in readings for name in CONTROL_PLANE for each in r.use.of(name)}
        files = {
            text for r in readings if state.api_server(r.use.host) for text in r.contents.values()
        }
        self._key = _checksum(
            (
                state.uid,
                plan.target.kubernetes,
                sorted(flags),
                sorted(files),
                sorted(objects.checksums),
            )
        )

    def earlier_result(self) -> Rehearsal | None:
        """Return this workstation's recent result for the same inputs, if there is one."""
        cluster = self._cluster
        found = read_run_state(cluster.journal, APPROVALS).rehearsals.get(self._key)
        # Others may be able to write to the journal, so only the local record confirms a result.
        if found is None or _checksum(found) not in cluster.own_plans:
            return None
        return found if 0 <= cluster.clock.now() - found.at <= MAX_AGE_SECONDS else None

    def store(self, result: Rehearsal) -> None:
        """Keep a result for `earlier_result`, unless the rehearsal was incomplete."""
        if result.reason or result.verdict is Verdict.NOT_REHEARSED:
            return
        cluster = self._cluster
        result = msgspec.structs.replace(result, plan=self._key, at=cluster.clock.now())
        cluster.journal.append(Rehearsed(at=result.at, run=APPROVALS, result=result))
        cluster.own_plans.add(_checksum(result))

    async def findings(
        self, accepted: Sequence[Waiver], report: ProgressCallback = ignore_progress
    ) -> tuple[Sequence[Finding], str]:
        """Return the findings, and the reason why the rehearsal was skipped or incomplete, or "".

        An earlier result is reused if the `accepted` waivers cover its blockers. Otherwise, the
        operator may have fixed their cause.
        """
        if result := self.earlier_result():
            blockers = (each for each in result.findings if each.is_blocking)
            if all(any(waiver.covers(each) for waiver in accepted) for each in blockers):
                report(ArtifactProgress(text="Reusing the recent rehearsal of this rollback"))
                return result.findings, ""
        try:
            result = await rehearse_rollback(
                self._cluster, self._plan, self._state, self._readings, self._downgrade, report
            )
        except PawlError as error:
            reason = " ".join(str(error).split())
            # Without binaries, no rehearsal can run here.
            is_skipped = isinstance(error, ArtifactError)
            return [] if is_skipped else [unread_source("rehearsal result", reason)], reason
        self.store(result)
        return result.findings, result.reason


def _checksum(value: object) -> str:
    return hashlib.sha256(msgspec.json.encode(value, order="sorted")).hexdigest()
