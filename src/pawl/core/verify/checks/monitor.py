"""Evaluate metric checks during a run, journal the results, and pause the run on a regression.

The monitor runs concurrently with the steps and never changes the cluster. It writes a pause event
to the journal, and the run stops at its next safe point, as it does for any other pause.

- fail: If a check fails in two consecutive polls, the run pauses and shows the rollback path.
  It continues only once the check passes, or after `pawl approve RUN`.
- inconclusive: The next node and the end of a soak wait for a conclusive result. After
  `policy.metric_checks.soak_extension`, an operator must decide.
- errors: If the metrics server is unavailable, the result is inconclusive and the query is retried
  after 10 s. The server may run on the nodes being upgraded and be down for minutes while it moves.
  The run pauses after `policy.metric_checks.soak_extension`, but does not roll back.
"""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence

import anyio
import anyio.to_thread
import msgspec

from pawl.core.decision.cluster_status import accept_command
from pawl.core.model.actions import ReplaceMachine, UpgradeNode
from pawl.core.model.durations import format_duration
from pawl.core.model.endpoints import is_ip
from pawl.core.model.errors import PawlError
from pawl.core.model.events import (
    HealthChecksEvaluated,
    HealthChecksStarted,
    MetricResults,
    Paused,
)
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import GATES, RunState
from pawl.core.model.settings.policy import MetricChecksPolicy
from pawl.core.model.verification import MetricEvaluation, MetricResult
from pawl.core.model.version import Version
from pawl.core.planning.rollback import advice
from pawl.core.ports.clock import Clock
from pawl.core.ports.journal import RunLog
from pawl.core.rules.versions import version_of
from pawl.core.verify.analysis.checks import MAX_LOOKBACK_SECONDS
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.limits import Period
from pawl.core.verify.analysis.results import summarize_results
from pawl.core.verify.analysis.rules import ALERT_GRACE_SECONDS
from pawl.core.verify.analysis.series import MetricComparison
from pawl.core.verify.checks.collector import CollectedMetrics, ComparisonScope, MetricsCollector

RETRY_SECONDS, MIN_RETRIES = 10.0, 5
"""Retry interval and minimum number of retries for an unavailable metrics server. Argo Rollouts
retries after 10 s and gives up after 4 errors."""

Evaluator = Callable[[Sequence[MetricComparison]], Awaitable[tuple[MetricResult, ...]]]


async def evaluate_in_thread(comparisons: Sequence[MetricComparison]) -> tuple[MetricResult, ...]:
    """Evaluate metric checks in a worker thread, so that Lease renewal is not blocked."""
    return await anyio.to_thread.run_sync(evaluate_checks, comparisons)


class MetricCheckSetup(msgspec.Struct, frozen=True, kw_only=True):
    """The metrics collector and evaluator that a run uses for its metric checks.

    `advisory_reason` is the reason why failed checks cannot pause the run, or None if they can.
    """

    collector: MetricsCollector
    advisory_reason: str | None = None
    evaluator: Evaluator = evaluate_in_thread


class MetricCheckMonitor:
    """Monitors the metric checks of one run.

    Args:
        state: Returns the latest observed cluster state.
        active_hosts: Returns the names of the hosts that steps are currently changing.
    """

    def __init__(
        self,
        setup: MetricCheckSetup,
        plan: Plan,
        journal: RunLog,
        clock: Clock,
        policy: MetricChecksPolicy,
        state: Callable[[], ClusterState],
        active_hosts: Callable[[], frozenset[str]],
    ) -> None:
        self.latest: MetricEvaluation | None = None
        self._setup = setup
        self._plan = plan
        self._journal = journal
        self._clock = clock
        self._policy = policy
        self._state = state
        self._active_hosts = active_hosts
        earlier = journal.view().metric_checks
        self._previous_failures = frozenset(earlier.failed if earlier else ())
        self._journaled_failures: frozenset[str] = frozenset()
        """The keys of the failed metric checks whose measurements are already in the journal."""
        self._unavailable_since: float | None = None
        """Monotonic time since which the metrics server has been unavailable."""
        self._last_poll_started = float("-inf")
        """The monotonic time at which the latest metrics poll that is recorded in the journal
        started."""

    @property
    def blocking(self) -> bool:
        return not self._setup.advisory_reason

    @property
    def _max_outage_seconds(self) -> float:
        """Return how many seconds the metrics server may be unavailable before the run pauses."""
        return max(self._policy.soak_extension, RETRY_SECONDS * MIN_RETRIES)

    async def keep(self) -> None:
        """Poll the metric checks until canceled."""
        self._journal.append(
            HealthChecksStarted(
                blocking=self.blocking,
                why=self._setup.advisory_reason or "",
                **self._journal.stamp(),
            )
        )
        while True:
            evaluation = await self.poll()
            await self._clock.sleep(RETRY_SECONDS if evaluation.errors else self._policy.interval)

    async def poll(self) -> MetricEvaluation:
        """Collect and evaluate the metrics once, then journal and return the evaluation."""
        started = anyio.current_time()
        run_state = self._journal.view()
        ends, scope = run_state.ends, self._scope(run_state)
        data = await self._collect(scope)
        try:
            results = await self._setup.evaluator(data.comparisons)
        except Exception as error:  # an evaluation bug must not abort an upgrade halfway
            results = ()
            message = f"evaluating the metrics failed, which is a bug in pawl: {error!r}"
            data = msgspec.structs.replace(data, errors=(*data.errors, message))
        run_state = self._journal.view()  # an operator may have paused or resumed in the meantime
        accepted = (
            frozenset(run_state.metric_checks.accepted) if run_state.metric_checks else frozenset()
        )
        evaluation = summarize_results(
            [*results, *data.rules],
            at=self._clock.now(),
            since=scope.since,
            errors=data.errors,
            accepted=accepted,
        )
        if not data.errors:
            self._unavailable_since = None
        elif self._unavailable_since is None:
            self._unavailable_since = started
        if data.errors and evaluation.verdict == "inconclusive" and self.blocking:
            evaluation = msgspec.structs.replace(
                evaluation,
                why=f"{evaluation.why.rstrip('.')}. Meanwhile, etcd and control plane steps "
                "continue, but no soak ends and no further node is started. The run pauses after "
                f"{format_duration(self._max_outage_seconds)} without metrics.",
            )
        failed = frozenset(r.key for r in evaluation.failed) - accepted
        confirmed = failed & self._previous_failures
        self._previous_failures = failed
        if failed and not confirmed and evaluation.verdict == "fail":
            # A first failure only delays the next step; the next poll must confirm it.
            evaluation = msgspec.structs.replace(
                evaluation, verdict="inconclusive", why=f"{evaluation.why} Rechecking to confirm."
            )
        self._handle_evaluation(evaluation, run_state, confirmed, ends)
        self._last_poll_started = started
        return evaluation

    def soak_blocker(self, since: float) -> str | None:
        """Return why the metric checks require a soak period to be extended, or None if it can end.

        A soak can end once a poll that started after its scheduled end finds no problem.

        Args:
            since: The scheduled end of the soak, as an `anyio.current_time()` value.
        """
        gates = self._journal.view().metric_checks
        if not self.blocking or gates is None:
            return None
        if self._last_poll_started < since:
            return "the metric checks have not been evaluated since the soak time elapsed."
        return None if gates.open else f"the metric checks are still inconclusive: {gates.why}"

    async def _collect(self, scope: ComparisonScope) -> CollectedMetrics:
        try:
            return await self._setup.collector.collect(scope)
        except PawlError as error:
            return CollectedMetrics(comparisons=(), rules=(), errors=(str(error),))
        except Exception as error:  # a collection bug must not abort an upgrade either
            message = f"collecting the metrics failed, which is a bug in pawl: {error!r}"
            return CollectedMetrics(comparisons=(), rules=(), errors=(message,))

    def _handle_evaluation(
        self,
        evaluation: MetricEvaluation,
        run_state: RunState,
        confirmed: frozenset[str],
        ends: int,
    ) -> None:
        self.latest = evaluation
        self._journal.append(
            HealthChecksEvaluated(
                verdict=evaluation.verdict,
                why=evaluation.why,
                ends=ends,
                lacks_data=evaluation.lacks_data,
                failed=tuple(sorted(confirmed)),
                **self._journal.stamp(),
            )
        )
        if (
            confirmed - self._journaled_failures
        ):  # only once: an advisory check can keep failing for hours
            self._journal_results(evaluation)
        self._journaled_failures |= confirmed
        if not self.blocking or run_state.paused:
            return
        waived = run_state.metric_checks is not None and run_state.metric_checks.waived
        if confirmed:
            first = next(r for r in evaluation.failed if r.key in confirmed)
            # No step has started since the first, unconfirmed failure.
            view = msgspec.structs.replace(run_state, regression_began=self._journal.stamp()["at"])
            rollback = advice.rollback_advice(self._plan, view, self._state())
            self._pause(
                f"A metric check failed: {first.why} {rollback}\nTo continue instead, fix the "
                f"cause or accept it with `{accept_command(run_state.run)}`, then run `pawl run`."
            )
        elif self._unavailable_since is not None and not waived:
            outage = anyio.current_time() - self._unavailable_since
            if outage >= self._max_outage_seconds:
                self._pause(
                    f"Metrics have been unavailable for {format_duration(outage)}: "
                    f"{evaluation.errors[0]}. This does not mean that the cluster is unhealthy. "
                    "Run `pawl run` when monitoring is back, or now to continue without it."
                )

    def _pause(self, why: str) -> None:
        self._journal.append(Paused(why=why, by=GATES, **self._journal.stamp()))

    def _journal_results(self, evaluation: MetricEvaluation) -> None:
        self._journal.append(MetricResults(evaluation=evaluation, **self._journal.stamp()))

    def finish(self) -> None:
        """Journal the latest evaluation of the metric checks for the run report."""
        if self.latest is not None:
            self._journal_results(self.latest)

    # -- comparison scope --------------------------------------------------------------------------

    def _scope(self, run_state: RunState) -> ComparisonScope:
        state, now = self._state(), self._clock.now()
        new, old = split_by_plan(self._plan, state)
        run_start = run_state.started_at if run_state.started_at is not None else now
        first = first_upgrade_time(self._plan, run_state)
        since = first if new and first is not None else run_start
        until: dict[str, float] = {}
        for step in self._plan.steps:  # the queries cover the last `window` seconds
            ended = run_state.step(step.id).ended_at
            if ended is not None and now - ended < ALERT_GRACE_SECONDS + MAX_LOOKBACK_SECONDS:
                for name in step.action.affected_hosts:
                    until[name] = max(until.get(name, 0.0), ended + ALERT_GRACE_SECONDS)
        until |= dict.fromkeys(self._active_hosts(), math.inf)
        api_outages, restarts = planned_restarts(self._plan, run_state, state)
        return ComparisonScope(
            new=new,
            old=old,
            since=since,
            begun=min(run_start, since),
            now=now,
            alerts_expected_until=alert_grace_deadlines(state, until),
            upgraded_at=in_place_upgrade_times(self._plan, run_state),
            api_outages=api_outages,
            restarts=restarts,
        )


def split_by_version(state: ClusterState) -> tuple[frozenset[str], frozenset[str]]:
    """Split the nodes into those with the newest kubelet version and all others.

    The first set is empty if all nodes run the same version.
    """
    versions = {n.name: version_of("kubelet", n, state) for n in state.nodes}
    known = {v for v in versions.values() if v is not None}
    all_nodes = frozenset(versions)
    if len(known) < 2:
        return frozenset(), all_nodes
    new = frozenset(name for name, v in versions.items() if v == max(known))
    return new, all_nodes - new


def split_by_plan(plan: Plan, state: ClusterState) -> tuple[frozenset[str], frozenset[str]]:
    """Split the nodes into those at the plan's target version and all others, including nodes that
    have been removed."""
    nodes = {n.name for n in state.nodes}
    if not plan.target.kubernetes:
        return frozenset(), frozenset(nodes)
    target = Version.parse(plan.target.kubernetes)
    new = frozenset(n.name for n in state.nodes if version_of("kubelet", n, state) == target)
    retired = {s.action.node for s in plan.steps if s.action.REMOVES_MACHINE and s.action.node}
    return new, frozenset(nodes | retired) - new


def first_upgrade_time(plan: Plan, run_state: RunState) -> float | None:
    """Return when the first upgraded node became Ready, or None if no node is upgraded yet."""
    ends = [
        run_state.step(step.id).ended_at
        for step in plan.steps
        if isinstance(step.action, ReplaceMachine | UpgradeNode) and step.action.node
    ]
    return min((e for e in ends if e is not None), default=None)


def in_place_upgrade_times(plan: Plan, run_state: RunState) -> dict[str, float]:
    """Return the time at which each in-place node upgrade completed, keyed by node name."""
    return {
        step.action.node: ended
        for step in plan.steps
        if isinstance(step.action, UpgradeNode)
        and (ended := run_state.step(step.id).ended_at) is not None
    }


def planned_restarts(
    plan: Plan, run_state: RunState, state: ClusterState
) -> tuple[list[Period], dict[str, list[Period]]]:
    """Return the `api_outages` and the `restarts` of a `ComparisonScope`."""
    api_outages: list[Period] = []
    restarts: dict[str, list[Period]] = {}
    for step in plan.steps:
        progress = run_state.step(step.id)
        if step.action.NON_DISRUPTIVE or progress.first_started_at is None:
            continue
        period = progress.first_started_at, (progress.done and progress.ended_at) or math.inf
        if step.id in plan.api_downtime:
            api_outages.append(period)
        for name in with_addresses(state, set(step.action.affected_hosts)):
            restarts.setdefault(name, []).append(period)
    return api_outages, restarts


def alert_grace_deadlines(state: ClusterState, until: Mapping[str, float]) -> dict[str, float]:
    """Return the time until which alerts about each upgraded host are expected, keyed by every name
    that an alert may use: the host's name, its addresses and its node names."""
    found: dict[str, float] = {}
    for name, end in until.items():
        for alias in with_addresses(state, {name}):
            found[alias] = max(end, found.get(alias, end))
    return found


def with_addresses(state: ClusterState, names: frozenset[str] | set[str]) -> frozenset[str]:
    """Return the host names plus the addresses and node names that alerts may use for them."""
    found = set(names)
    for name in names:
        if host := state.host(name):
            # A kubelet must not suppress another machine's alerts by reporting its address.
            trusted = host.trusted_address
            is_ssh_alias = trusted and not is_ip(trusted)
            found.add(host.address if is_ssh_alias else trusted)
        for node in filter(None, (state.node(name), state.node_index.find("host", name))):
            found |= {node.name, node.host}
    return frozenset(n for n in found if n)
