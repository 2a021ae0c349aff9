"""Before a stored upgrade plan is executed, verify that planning again on this machine with its
pawl.yaml produces the same plan.

A digest proves that a plan is intact, but not who made it: anyone who can write to the journal or
hand in a plan file can compute one. So pawl plans again for the same target and compares the two
plans. It skips this for a plan that this machine made itself (`own_plans`), and for a run in
progress, which was verified when it started (`engine.plan_records`).
"""

from msgspec.structs import replace

from pawl.app.check import waivers
from pawl.app.cluster import Cluster
from pawl.app.planning import own_plans
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan_with_state
from pawl.app.rollbacks.history import read_history
from pawl.app.rollbacks.planning import plan_for_target
from pawl.app.rollbacks.restore import prepare_restore
from pawl.app.runs.progress import Progress
from pawl.core.engine import plan_records
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.pawl_version import __version__
from pawl.core.model.plan import ForeignPlan, Plan
from pawl.core.model.text import single_line
from pawl.core.model.version import Version
from pawl.core.planning.as_planned import as_planned
from pawl.core.planning.plan_comparison import differences
from pawl.core.planning.plan_releases import installed_releases
from pawl.core.planning.rollback.target import require_no_etcd_upgrade
from pawl.core.release_data.table import data_version

MAX_LISTED_DIFFERENCES = 3
"""Maximum number of differences between two plans to list in an error message."""


async def verified_plan(
    cluster: Cluster, plan: Plan, progress: Progress, *, aborting: bool = False
) -> Plan:
    """Verify that this machine would produce the stored upgrade plan, and return the plan to
    execute.

    Args:
        cluster: The cluster whose planner and configuration are trusted.
        plan: The stored plan.
        progress: Receives a line before planning again, which can take a while.
        aborting: Whether the run only has to end. An unverified plan is then returned without its
            steps, so that a forged run can be aborted.

    Raises:
        Refused: This machine would not produce the plan.
    """
    if isinstance(plan, ForeignPlan) and not aborting:
        raise Refused([plan.refusal()])
    if own_plans.is_own(cluster, plan):
        return plan
    recorded = await plan_records.read(cluster, plan)
    if "running" in recorded or (aborting and recorded):
        return plan
    if aborting:
        source = replace(plan.source, members={}, disks={})
        return Plan(cluster=plan.cluster, target=plan.target, source=source, digest=plan.digest)
    progress.on_message(f"verifying plan {plan.digest[:12]} against the cluster and pawl.yaml")
    replan = _replan_rollback if plan.is_rollback else _replan_upgrade
    try:
        own, state = await replan(cluster, plan)
    except Refused as refused:
        summary = (
            f"{Code.UNVERIFIED_PLAN} plan {plan.digest[:12]}: cannot be verified, because pawl on "
            "this machine now refuses to plan an upgrade to the same target. Fix the following "
            "errors, then run `pawl run` again."
        )
        summary = f"{summary} {_other_pawl(plan)}".rstrip()
        raise Refused([summary, *refused.reasons, *_data_mismatch(plan)]) from None
    if len(own.steps) == 1:  # the cluster has reached the target; only the final check is left
        return replace(own, digest=plan.digest)
    accepted = waivers.load(cluster.config.findings.waivers, skip_invalid=True).by_code
    if found := differences(plan, own, state, accepted):
        command = "pawl rollback" if plan.is_rollback else plan.target.command
        cause = _other_pawl(plan) or (
            "The cluster or the configuration has changed since the plan was made, or it was "
            "edited."
        )
        reason = (
            f"{Code.UNVERIFIED_PLAN} plan {plan.digest[:12]}: this machine's planner and pawl.yaml "
            f"produce a different plan. {' '.join(found[:MAX_LISTED_DIFFERENCES])} {cause} "
            f"Make a new plan with `{command}`."
        )
        raise Refused([single_line(reason), *_data_mismatch(plan)])
    return plan


def _other_pawl(plan: Plan) -> str:
    """Return a sentence that names the pawl that made a plan, unless it is this one."""
    if plan.pawl_version == __version__:
        return ""
    return f"It was made by pawl {plan.pawl_version}, and this is pawl {__version__}."


def _data_mismatch(plan: Plan) -> list[str]:
    """Return an error message if the plan was made with a different version of the release data."""
    if plan.data_version in (0, data_version()):
        return []
    return [
        f"The plan was made with release data {plan.data_version}, and this machine has "
        f"{data_version()}. Install the same version of pawl on both machines."
    ]


async def _replan_upgrade(cluster: Cluster, stored: Plan) -> tuple[Plan, ClusterState]:
    """Create a new upgrade plan for the same target versions as a stored plan, running even the
    checks that the stored plan skipped."""
    installed = {version for _, version in installed_releases(stored)}
    try:
        releases = {str(v.minor_line): str(v) for v in sorted(map(Version.parse, installed))}
    except ValueError as error:
        raise Refused([f"{error}."]) from error
    goal = replace(Goal.from_target(stored.target), releases=releases)
    return await plan_with_state(cluster, goal, as_of=stored, may_repair=stored.is_repair)


async def _replan_rollback(cluster: Cluster, stored: Plan) -> tuple[Plan, ClusterState]:
    """Create a new rollback plan for the same target as a stored plan."""
    origin = stored.origin
    if origin is None or not stored.target.previous:
        raise Refused(["It is a rollback, but has no previous versions."])
    history = await read_history(cluster)
    require_no_etcd_upgrade(stored.target.etcd, history.upgrades, history.state)
    state = as_planned(history.state, stored.source)
    own = await (
        prepare_restore(cluster, state, origin)
        if origin.snapshot
        else plan_for_target(cluster, state, stored.target, origin)
    )
    if not isinstance(own, Plan):
        raise Refused(["There is nothing to roll back."])
    return own, state
