"""Rehearse a plan on a copy of the cluster's data, and store the result as evidence.

A rehearsal only reads from the cluster, so it takes no lock and can be stopped at any time.
"""

import tempfile
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from pawl.app.cluster import Cluster
from pawl.app.planning.observe import observe_with_retry
from pawl.app.rehearsals.inputs import InputCollector, as_rollback
from pawl.app.runs.selection import require_same_cluster, select_plan
from pawl.check.rollback.versions import Downgrade
from pawl.core.adapters.etcd.snapshot import verified_checksum
from pawl.core.decision.rehearsal_policy import control_plane_hops
from pawl.core.engine.run_journal import APPROVALS
from pawl.core.model.commands import suggestion
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import Refused, Unreachable
from pawl.core.model.events import Rehearsed
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import Rehearsal, Verdict
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.ports.artifacts import ArtifactProgress, ProgressCallback, ignore_progress
from pawl.core.ports.inuse import HostConfigSnapshot
from pawl.core.report.rehearsal import STAGE_TITLES, stage_outcome
from pawl.core.rules import versions
from pawl.rehearsal import launcher
from pawl.rehearsal.inputs import Inputs
from pawl.rehearsal.messages import StageProgress

SIMULATED = (
    "This cluster is simulated, so it has no etcd data or binaries to rehearse with. Run "
    "`make demo` in pawl's repository to see a rehearsal of a real test cluster."
)


class Sandbox(msgspec.Struct, frozen=True, kw_only=True):
    """The functions that run a rehearsal on this machine.

    Attributes:
        blocker: Returns why this machine cannot run a rehearsal, or None if it can.
        rehearse: Runs the stages, and reports their progress to its second argument.
    """

    blocker: Callable[[], str | None]
    rehearse: Callable[[Inputs, Callable[[StageProgress], None]], Awaitable[Rehearsal]]


LOCAL_SANDBOX = Sandbox(blocker=launcher.sandbox_blocker, rehearse=launcher.rehearse)


def unavailable_reason(config: Config, sandbox: Sandbox = LOCAL_SANDBOX) -> str | None:
    """Return why this machine cannot rehearse any plan of the cluster, or None if it can."""
    if config.etcd is None:
        return "pawl.yaml has no `etcd` section, so pawl cannot copy the cluster's data"
    return SIMULATED if config.simulator else sandbox.blocker()


async def rehearse(
    cluster: Cluster,
    plan: Plan | str = "",
    *,
    snapshot: Path | None = None,
    report: ProgressCallback = ignore_progress,
    keep: bool = True,
    sandbox: Sandbox = LOCAL_SANDBOX,
) -> Rehearsal:
    """Run a plan's control plane upgrade and its rollback in a sandbox, and return the result.

    Args:
        cluster: The cluster that the plan is for. It is not changed.
        plan: A plan, its digest or the path of a plan file. Defaults to the newest plan.
        snapshot: An etcd snapshot of the cluster. By default, pawl takes a temporary one.
        report: Receives the progress of downloads and stages.
        keep: Whether to store the result in the journal, where approvals and reports find it.
        sandbox: Runs the stages.

    Raises:
        Refused: The plan does not upgrade the control plane or is outdated, or the snapshot is
            corrupt.
        Unreachable: The cluster's flags or a snapshot could not be read.
        ArtifactError: A binary is not available for this machine.
    """
    if isinstance(plan, str):
        plan = select_plan(cluster.journal, plan)
    require_same_cluster(plan, cluster.config.cluster)
    hops = _hops(plan)
    if reason := unavailable_reason(cluster.config, sandbox):
        now = cluster.clock.now()
        return Rehearsal(verdict=Verdict.NOT_REHEARSED, reason=reason, plan=plan.digest, at=now)

    def show(line: str) -> None:
        report(ArtifactProgress(text=line))

    # A snapshot contains every Secret. A file without a name disappears even after kill -9.
    with tempfile.TemporaryFile() as temporary:
        path = snapshot or Path(f"/proc/self/fd/{temporary.fileno()}")
        sha256 = verified_checksum(path) if snapshot else ""
        show("Reading the cluster's versions, flags and configuration files")
        state = await observe_with_retry(cluster.observer, cluster.clock)
        member = _snapshot_source(state)
        _require_planned_versions(plan, state)
        readings = await cluster.read_host_usage()
        collector = InputCollector(plan, state, readings, cluster.artifacts, report)
        inputs = await collector.collect(hops, str(path))
        if snapshot is None:
            show(f"Taking a temporary etcd snapshot from {member}")
            await cluster.etcd.copy_snapshot(member, temporary)
            sha256 = verified_checksum(path)
        result = await sandbox.rehearse(inputs, lambda stage: report(_stage_line(stage)))
    result = replace(
        result,
        plan=plan.digest,
        at=cluster.clock.now(),
        snapshot_sha256=sha256,
        binaries=tuple(collector.binaries),
        not_rehearsed=(*result.not_rehearsed, *collector.gaps, *_gaps(plan, snapshot)),
    )
    if keep:
        cluster.journal.append(Rehearsed(at=result.at, run=APPROVALS, result=result))
    return result


async def rehearse_rollback(
    cluster: Cluster,
    plan: Plan,
    state: ClusterState,
    readings: Sequence[HostConfigSnapshot],
    downgrade: Downgrade,
    report: ProgressCallback,
) -> Rehearsal:
    """Run a rollback to the previous minor version on a new snapshot, and return the result.

    Raises:
        PawlError: A binary, the flags or the snapshot is unavailable, or the sandbox failed.
    """
    sandbox = replace(LOCAL_SANDBOX, blocker=cluster.sandbox_blocker)
    if reason := unavailable_reason(cluster.config, sandbox):
        return Rehearsal(verdict=Verdict.NOT_REHEARSED, reason=reason)
    with tempfile.TemporaryFile() as temporary:
        member = _snapshot_source(state)
        collector = InputCollector(plan, state, readings, cluster.artifacts, report)
        path = f"/proc/self/fd/{temporary.fileno()}"
        inputs = await collector.collect({plan.target.kubernetes: ""}, path)
        inputs = as_rollback(inputs, inputs.hops[0].target)
        report(ArtifactProgress(text=f"Rehearsing the rollback on an etcd snapshot from {member}"))
        await cluster.etcd.copy_snapshot(member, temporary)
        inputs = replace(inputs, defaulted_fields=downgrade.defaulted_fields)
        return await sandbox.rehearse(inputs, lambda stage: report(_stage_line(stage)))


def _stage_line(stage: StageProgress) -> ArtifactProgress:
    """Return a transient line for a stage's current activity, or a permanent one for its result."""
    status = stage.activity
    if result := stage.result:
        status = f"{stage_outcome(result)} ({format_duration(result.seconds)})"
    title = STAGE_TITLES[stage.name].format(stage.version)
    line = f"[{stage.number}/{stage.total}] {title}: {status}"
    return ArtifactProgress(text=line, transient=stage.result is None)


def _gaps(plan: Plan, snapshot: Path | None) -> Iterator[str]:
    """Yield the parts of the plan and of the cluster's data that the rehearsal does not cover."""
    if any(step.phase == "add-ons" for step in plan.steps):
        yield "add-on upgrades"
    if snapshot:
        yield f"changes to the cluster since {snapshot.name} was saved"


def _hops(plan: Plan) -> dict[str, str]:
    """Return the hops to rehearse, or raise `Refused` if there are none.

    A plan for the version that the cluster already runs is rehearsed from that version to itself,
    which tests whether rehearsals work with this cluster.
    """
    if hops := control_plane_hops(plan):
        return hops
    if plan.target.kubernetes and len(plan.steps) == 1 and not plan.target.only:
        return {plan.target.kubernetes: ""}
    raise Refused(
        [
            f"plan {plan.digest[:12]} does not upgrade the control plane, so it needs no "
            "rehearsal. Create a plan that does with `pawl plan --to VERSION`."
        ]
    )


def _snapshot_source(state: ClusterState) -> str:
    """Return the host of a healthy etcd member, preferably a follower."""
    if healthy := sorted((m.leader, m.host) for m in state.voters if m.healthy and m.version):
        return healthy[0][1]
    raise Unreachable("No etcd member is healthy. Run `pawl status` for details.")


def _require_planned_versions(plan: Plan, state: ClusterState) -> None:
    """Raise `Refused` if the control plane runs a version that the plan does not start from."""
    running = versions.running(state)
    for name in CONTROL_PLANE:
        if new := set(running.get(name, ())) - set(plan.source.versions.get(name, ())):
            raise Refused(
                [
                    suggestion(
                        t"{name} runs {', '.join(sorted(new))}, which it did not when plan "
                        t"{plan.digest[:12]} was created. Create a new plan with `pawl plan "
                        t"{plan.target.options:raw}`, and rehearse that."
                    )
                ]
            )
