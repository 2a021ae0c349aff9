"""A plan under construction: its steps, their dependencies, and the projected cluster state.

Each added step advances the projected state. The next step is planned for that state and checked
against the safety invariants there. A step whose result is already in place is omitted, so a plan
made after a crash contains exactly the remaining steps, with the same IDs.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property

from msgspec import UNSET

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.drain.planning.scenario import is_only_node
from pawl.core.model.actions import AnyAction, PublishTemplate, ReplaceMachine, StageBinaries
from pawl.core.model.actions.checkpoints import FINAL_SOAK, CheckpointCondition, Soak
from pawl.core.model.binaries import Binaries
from pawl.core.model.facts.charts import ChartPreview
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.facts.kubespray import Kubespray
from pawl.core.model.findings import Code, Finding, finding
from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.model.plan import Estimate, Phase, Step, Target
from pawl.core.model.rollout import (
    DEFAULT_STAGING,
    ETCD_STAGING,
    PoolConcurrency,
    Slot,
    StagingLimit,
)
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.policy import resolve_node_count
from pawl.core.model.upgrade_record import PreviousVersions
from pawl.core.model.version import Minor, Version
from pawl.core.planning import api_server_stops
from pawl.core.rules import group_balancers, interrupted, invariants
from pawl.core.rules.add_ons import Schedule
from pawl.core.scheduling import predict
from pawl.core.scheduling.step_durations import DurationHistory

STAGE_DESCRIPTION = (
    "Stages the new binary on the host and checks that it accepts the current flags, before the "
    "component is stopped."
)
"""The text that a plan shows for a step that uploads new binaries to a host in advance."""
DRAIN_IMPACT = "the node's pods are evicted, respecting their PodDisruptionBudgets"
FINALIZE_APPROVAL = "control-plane-finalize"
ROLLBACK_CAVEAT = (
    "A rollback then requires a readiness check, and hides the objects and fields that only the "
    "new version supports."
)
_SOAK_PHASES: dict[str, Phase] = {
    "etcd": "etcd",
    "control-plane": "control-plane",
    "node": "nodes",
    "add-on": "add-ons",
    FINAL_SOAK: "verify",
}
MAX_SHARED_DEPENDENCIES = 16
"""If a group of parallel steps depends on more steps than this, only its first step lists them, and
the others depend on that step. This keeps the size of a plan linear in the number of nodes."""


@dataclass
class Draft:
    """Collects the steps of a plan while tracking the projected cluster state.

    `frontier` holds the IDs of the steps that the next step depends on. `problems` holds every
    reason why no plan is possible, each with its remedy.
    """

    state: ClusterState
    target: Target
    config: Config
    releases: Mapping[Minor, Version]
    moves: DrainForecast | None = None
    """The forecast of the drains, if the workloads were read."""
    experience: DurationHistory = ()
    """How long steps took in earlier runs of this cluster."""
    binaries: tuple[Binaries, ...] = ()
    """The checksums of the binaries to install, if already known."""
    add_ons: tuple[Schedule, ...] = ()
    charts: Mapping[tuple[str, str], ChartPreview] = field(default_factory=dict)
    """See `PlanEvidence.charts`."""
    stored_steps: frozenset[str] = frozenset()
    """The step IDs of a stored plan that is being verified. Its staging steps are planned again
    even if `pawl run --prepare` has completed them."""
    graceful_stops: dict[str, GracefulStop] = field(default_factory=dict)
    """The graceful shutdown settings that the plan adds to API server manifests, by host."""
    kubeadm_flags: tuple[str, ...] | None = None
    """The API server flags in kubeadm-config, or None if the ConfigMap is unavailable."""
    kubeadm_etcd: Version | None = None
    """The etcd release that the target's kubeadm installs by default, if pawl has run it."""
    kubespray: Kubespray = field(default_factory=Kubespray)
    """The operator's Kubespray inventory and checkout, as far as they are known."""
    uses: tuple[HostUse, ...] = ()
    """See `PlanEvidence.uses`."""
    steps: list[Step] = field(default_factory=list)
    frontier: tuple[str, ...] = ()
    slot: Slot | None = None
    """The concurrency limits of the next step (see `pawl.core.planning.rollout`)."""
    min_drain_seconds: float = 0.0
    """The shortest duration of the next step that drains a node, given the concurrent drains."""
    concurrency: dict[str, PoolConcurrency] = field(default_factory=dict)
    """The concurrency limit of each worker pool that the plan changes."""
    etcd_with_kubelets: Version | None = None
    """The etcd patch release that each member gets in the same step as its host's kubelet."""
    shared_etcd_patch: Version | None = None
    """The etcd patch release that each member gets at its API server's next stop."""
    shared_etcd_minor: Version | None = None
    """The release of a new etcd minor version that shares the last Kubernetes hop's stops, soak and
    approval (see `pawl.core.planning.etcd_sharing`)."""
    joining_etcd: Version | None = None
    """The release of stacked etcd on the next new control plane machines, if an upgrade has chosen
    one (see `pawl.core.planning.stacked_etcd`)."""
    is_etcd_rollout: bool = False
    """Whether those machines are replaced only for that release."""
    minimum_etcd: Version | None = None
    """The oldest etcd release that the target Kubernetes version supports, if known."""
    before_soak: tuple[str, ...] | None = None
    """The IDs of the last steps before the etcd soak. Steps that may run during the soak depend
    only on these steps."""
    background: tuple[str, ...] = ()
    """The IDs of the staging steps that only the next point of no return has to wait for."""
    approved: set[Minor] = field(default_factory=set)
    """The Kubernetes and etcd minor versions whose point of no return is among the steps."""
    maintained: set[str] = field(default_factory=set)
    """The hosts whose one-time maintenance, such as a reboot, is already part of a step."""
    published: dict[tuple[str, Version], PublishTemplate] = field(default_factory=dict)
    """The template updates of the plan, by group and version."""
    staged: set[StageBinaries] = field(default_factory=set)
    """The staging actions among the steps."""
    problems: list[Finding] = field(default_factory=list)
    _parallel_group: list[str] | None = None
    """The IDs of the steps in the parallel group that is being built, if any."""

    def includes(self, part: str) -> bool:
        """Return whether the requested upgrade includes this part of the cluster: "etcd",
        "control-plane" or "nodes"."""
        return self.target.includes(part)

    def selects(self, node: Node) -> bool:
        """Return whether `--only`, `--pool` and `--node` include this node."""
        return self.includes("nodes") and self.target.selects_node(node, self.state)

    @property
    def is_rollback(self) -> bool:
        return self.target.previous is not UNSET

    @property
    def previous(self) -> PreviousVersions:
        """Return the versions that the plan restores. An upgrade has none."""
        return self.target.previous or PreviousVersions()

    def is_last_hop(self, release: Version) -> bool:
        """Return whether a release is the target of Kubernetes or etcd. Earlier hops keep newer
        components."""
        targets = filter(None, (self.target.kubernetes, self.target.etcd))
        return release in map(Version.parse, targets)

    def drains(self, node: str) -> bool:
        """Return whether an in-place step drains this node, as opposed to only cordoning it."""
        return not is_only_node(node, self.state.nodes)

    def drain_verb(self, node: str) -> str:
        """Return the first word of the description of an in-place step for this node."""
        return "Drains" if self.drains(node) else "Cordons"

    def refuse(self, problem: str, code: Code = Code.INVALID_TARGET) -> None:
        """Record a reason why the requested upgrade cannot be planned: the cause, followed by the
        remedy."""
        reason = finding(code, "", problem, "")
        if reason not in self.problems:
            self.problems.append(reason)

    def add(
        self,
        step_id: str,
        action: AnyAction,
        *,
        why: str,
        phase: Phase | None = None,
        risk: str = "",
        disruption: str = "none",
        approval: str = "",
        keep: bool = False,
    ) -> None:
        """Add a step to the plan, unless the cluster would already be in the state that the step
        produces once the earlier steps have run.

        Args:
            step_id: The step's ID. It only identifies the step, and pawl never parses it.
            action: The change that the step makes.
            why: The description that the plan shows.
            phase: The step's phase. Defaults to the phase of the previous step.
            risk: The risk that the plan shows.
            disruption: The expected user impact.
            approval: The approval that the step requires, if the policy enables it.
            keep: Add the step even if its end state is reached, because that state will not last.
        """
        # Staged files do not prove that the flags were checked, so only a recovery omits the step.
        satisfied = (
            step_id not in self.stored_steps
            and action.is_staged(self.state, self.binaries)
            and (self.is_rollback or bool(interrupted.out_of_service(self.state, self.target)))
            if isinstance(action, StageBinaries)
            else action.is_complete(self.state)
        )
        if satisfied and not keep:
            return
        balancer = self.config.load_balancer
        moves = self.moves or DrainForecast()
        seconds, estimate_source = predict.default_step_seconds(action, moves.drain_seconds)
        seconds += action.rollout_seconds(self.state)
        waits = predict.load_balancer_seconds(
            action, self.state, balancer.times if balancer else None
        )
        if isinstance(action, ReplaceMachine) and (group := self.state.group(action.group)):
            waits += group_balancers.replacement_seconds(group, balancer)
        waits += api_server_stops.extra_shutdown_seconds(action, self.state)
        if isinstance(action, StageBinaries):
            seconds += action.package_seconds(self.state, self.binaries)
            self.staged.add(action)
        if moves.has_load_balancers and (action.REMOVES_MACHINE or action.maintenance):
            node = self.state.node(action.node)
            if node and node.load_balancer_exclusion != "other":
                # The first of the two waits in `exclude_node` overlaps with the drain.
                wait = self.config.policy.timeouts.service_load_balancers
                waits += wait + max(0.0, wait - moves.drain_seconds.get(node.name, 0.0))
        seconds += waits
        if action.node:
            seconds = max(seconds, float(self.min_drain_seconds))
        if action.maintenance.containerd:
            why += " Removes the sandboxes of the remaining pods before containerd changes."
        self._assert_invariants(step_id, action)
        self.steps.append(
            Step(
                id=step_id,
                phase=phase or (self.steps[-1].phase if self.steps else "preflight"),
                action=action,
                after=self.frontier,
                slot=self.slot or UNSET,
                staging=self._staging_limit(action) or UNSET,
                why=why,
                risk=risk,
                disruption=disruption,
                seconds=seconds,
                estimate_source=estimate_source,
                estimate=Estimate(default=seconds, waits=waits) if waits else UNSET,
                approval=approval if approval in self.config.policy.approvals else "",
            )
        )
        self._write_manifest(action)
        before, self.state = self.state, action.after(self.state)
        self._assert_approved(step_id, before)
        if self._parallel_group is None or len(self.frontier) > MAX_SHARED_DEPENDENCIES:
            self.frontier = (step_id,)
        if self._parallel_group is not None:
            self._parallel_group.append(step_id)

    @cached_property
    def _pool_sizes(self) -> Counter[str]:
        return Counter(map(self.state.pool_of, self.state.nodes))

    def _staging_limit(self, action: AnyAction) -> StagingLimit | None:
        """Return the concurrency limit of a staging action, unless the default applies."""
        host = self.state.host(action.host) if isinstance(action, StageBinaries) else None
        if host and "etcd" in host.roles:
            return ETCD_STAGING
        if host and host.roles == ("worker",):
            value = self.config.policy.limits.for_pool(host.node_pool, "max_unavailable")
            limit = resolve_node_count(value, self._pool_sizes[host.node_pool])
            if limit > DEFAULT_STAGING.limit:
                return StagingLimit(hosts=f"pool {host.node_pool}", limit=limit)
        return None

    def _assert_invariants(self, step_id: str, action: AnyAction) -> None:
        """Reject the plan if a step would violate a safety invariant, such as etcd quorum or the
        version skew policy.

        If the cause is another host that an interrupted run left out of service, report only that
        cause.
        """
        violations = invariants.broken_by(action, self.state)
        stopped_hosts = interrupted.out_of_service(self.state, self.target) if violations else []
        if stopped := next((host for host in stopped_hosts if host != action.location), ""):
            self.refuse(f"{stopped} {interrupted.NEEDED} {interrupted.END_FIRST}", Code.UNSAFE_STEP)
            return
        for violation in violations:
            self.refuse(
                f"Step {step_id} is unsafe: {violation} Check the components with `pawl status`, "
                "then repair or upgrade the affected ones first.",
                Code.UNSAFE_STEP,
            )

    def _assert_approved(self, step_id: str, before: ClusterState) -> None:
        """Reject the plan if the step that was just added is irreversible, and no point of no
        return precedes it. A rollback only returns to versions that were in use."""
        if self.is_rollback:
            return
        for minor in invariants.committed_minors(before, self.state, self.target):
            if minor not in self.approved:
                self.refuse(
                    f"Step {step_id} would commit the cluster to version {minor} before its "
                    "approval. Check the components with `pawl status`, and repair those that "
                    "are down.",
                    Code.UNSAFE_STEP,
                )

    def _write_manifest(self, action: AnyAction) -> None:
        """Record the graceful shutdown settings that pawl will add to an API server's manifest the
        first time that the plan stops that server."""
        settings = api_server_stops.missing_shutdown_settings(action, self.state, self.config)
        if settings and action.host not in self.graceful_stops:
            self.graceful_stops[action.host] = settings
            self.state = api_server_stops.with_shutdown_settings(self.state, action.host, settings)

    def soak(
        self,
        step_id: str,
        scope: str,
        why: str,
        condition: CheckpointCondition | None = None,
        seconds: float | None = None,
        phase: Phase | None = None,
    ) -> None:
        """Add a soak. By default, it lasts as long as `policy.soak` specifies for its scope."""
        policy = self.config.policy.soak
        if seconds is None:
            # A hop has two control plane soaks, which share the time equally.
            by_scope = {"etcd": policy.etcd, "control-plane": policy.control_plane / 2}
            seconds = by_scope.get(scope, policy.node)
        action = Soak(scope=scope, seconds=seconds, condition=condition)
        self.add(step_id, action, phase=phase or _SOAK_PHASES[scope], why=why)

    def soak_finalized(self, target: Version) -> None:
        """Add the soak in which the whole control plane first behaves like `target`."""
        self.soak(
            f"control-plane/{target}/finalized/soak",
            "control-plane",
            f"Monitors the cluster with the APIs, defaults and controllers of {target}, before "
            "anything else changes.",
        )

    def stage(
        self,
        phase: Phase,
        host: str,
        component: str,
        version: Version | str,
        why: str = "Verifies that the old binary kept on the host matches the plan's checksum.",
        *,
        step_id: str = "",
        keep: bool = False,
    ) -> None:
        """Add a step that stages a component's binaries on a host, unless the plan has one."""
        part = "" if component == phase else f"{component}/"
        step_id = step_id or f"{phase}/{version}/stage/{part}{host}"
        action = StageBinaries(host=host, component=component, version=str(version))
        if action not in self.staged:
            self.add(step_id, action, phase=phase, why=why, keep=keep)

    @contextmanager
    def parallel(
        self, earlier: tuple[str, ...] | None = None, *, background: bool = False
    ) -> Iterator[None]:
        """Make the steps added inside this context run in parallel.

        The steps depend on the preceding steps but not on each other, and later steps depend on all
        of them.

        Args:
            earlier: Step IDs to depend on instead of the current frontier, for an earlier start.
            background: Let later steps start without them, up to the next point of no return.
        """
        before, self._parallel_group = self.frontier, []
        self.frontier = before if earlier is None else earlier
        yield
        added, self._parallel_group = tuple(self._parallel_group), None
        if background:
            self.frontier, self.background = before, (*self.background, *added)
        elif earlier not in (None, before):
            self.frontier = (*before, *added)
        elif added:
            self.frontier = added
