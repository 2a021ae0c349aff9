"""Keep a run from stopping halfway because of its cloud credentials.

Without them, pawl cannot even revert its temporary changes. A run therefore tests its permissions
before it starts, and pauses while credentials that are about to expire still work.
"""

from collections.abc import Sequence
from contextlib import suppress

from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import Refused, Temporary, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.ports.cloud import CloudAccess
from pawl.core.scheduling import predict
from pawl.core.scheduling.remaining import RunPace

CLEANUP_SECONDS = 120.0
"""The time that a run reserves for reaching a safe point and reverting its temporary changes."""
_SUBJECT = "cloud credentials"


async def _denials(cloud: CloudAccess, steps: Sequence[Step], state: ClusterState) -> list[str]:
    """Return the denied changes among those that the steps need."""
    actions = [step.action for step in steps]
    replaced = {action.group for action in actions if isinstance(action, ReplaceMachine)}
    groups = [group for group in state.groups if group.name in replaced]
    with suppress(Unreachable, Temporary):  # The groups or the load balancer are unread then.
        return await cloud.denials(
            groups, drains_api=any(a.leaves_balancer(state) for a in actions)
        )
    return []


async def access_findings(ports: ClusterPorts, plan: Plan, state: ClusterState) -> list[Finding]:
    """Return why these credentials could not complete a plan. The findings are warnings, because
    the run may have other credentials."""
    if (cloud := ports.cloud) is None or plan.is_repair:
        return []
    denials = await _denials(cloud, plan.steps, state)
    found = [finding(Code.CLOUD_ACCESS_DENIED, _SUBJECT, f"cannot {why}") for why in denials]
    _, seconds = predict.wall_range(plan.steps)
    if cloud.expires_at and (left := cloud.expires_at - ports.clock.now()) < seconds:
        message = (
            f"expire in {format_duration(max(left, 0.0))}, but the plan can take up to "
            f"{format_duration(seconds)}. The run pauses before they expire."
        )
        found.append(finding(Code.CLOUD_CREDENTIALS_EXPIRE, _SUBJECT, message))
    return found


class AccessGuard:
    """Checks the credentials of one pawl process. It never delays a repair or an abort."""

    def __init__(self, ports: ClusterPorts, plan: Plan) -> None:
        self._cloud = None if plan.is_repair else ports.cloud
        self._plan, self._clock = plan, ports.clock
        self._has_started_step = False

    async def require_access(self, view: RunState, state: ClusterState) -> None:
        """Raise `Refused` unless the credentials permit the changes of the remaining steps."""
        if self._cloud is None or view.aborted:
            return
        pending = [step for step in self._plan.steps if not view.step(step.id).done]
        denials = await _denials(self._cloud, pending, state)
        # A resumed run pauses again instead, because it may have to restart a component first.
        if not view.run and (reason := self.pause_reason(view)):
            raise Refused([reason])
        if denials:
            found = (finding(Code.CLOUD_ACCESS_DENIED, _SUBJECT, f"cannot {d}") for d in denials)
            raise Refused([each.sentence() for each in found])

    def failure(self, view: RunState) -> str | None:
        """Return why the credentials have stopped working, or None."""
        if self._cloud and self._cloud.failure and not view.aborted:
            return f"{self._cloud.failure} Then run `pawl run`."
        return None

    def pause_reason(self, view: RunState, step: Step | None = None) -> str | None:
        """Return why the run must pause now, instead of continuing or starting `step`."""
        if self._cloud is None or view.aborted:
            return None
        needed, expiry, now = CLEANUP_SECONDS, self._cloud.expires_at, self._clock.now()
        # The first step always starts, so that short-lived credentials still make progress.
        if step and self._has_started_step and expiry is not None:
            needed += RunPace(self._plan, view).max_seconds(step)
        self._has_started_step |= step is not None
        if expiry is None or now + needed < expiry or self._cloud.failure:
            return self.failure(view)
        return (
            f"The cloud credentials expire in {format_duration(max(expiry - now, 0.0))}, which is "
            "too soon to continue. Renew them, then run `pawl run`."
        )
