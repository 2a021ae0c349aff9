"""Compute an upgrade plan in two passes of the planner.

The first pass refuses an unsafe upgrade before any download, and shows which templates and files
the plan needs. The second pass has the problems of those templates and the files' checksums.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain

from msgspec import Struct, field

from pawl.app.check.plan_evidence import PREFLIGHT_CHECKS, PreflightResult
from pawl.app.planning.goal import Goal, resolve_target
from pawl.app.planning.inventory_changes import with_inventory_changes
from pawl.app.planning.releases import NewestReleases, releases_by_minor
from pawl.app.planning.template_preview import with_template_problems, with_version_files
from pawl.core.adapters.config.kubespray import InventoryFiles
from pawl.core.model.binaries import Binaries
from pawl.core.model.errors import ArtifactError, Refused, StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.kubespray import Kubespray
from pawl.core.model.plan import Plan, SkippedCheck, Target
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor, minor_of
from pawl.core.model.waivers import Waiver
from pawl.core.planning import planner
from pawl.core.planning.kubespray import newest_release
from pawl.core.ports.templates import Templates
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.store import ReleaseData, default_release_data
from pawl.core.rules import etcd, versions
from pawl.core.rules.default_etcd import with_default
from pawl.core.rules.excluded_workers import exclude
from pawl.core.scheduling.step_durations import DurationHistory

CompatibilityCheck = Callable[[ClusterState, Target, Mapping[str, str]], Awaitable[PreflightResult]]
ChecksumPinner = Callable[
    [Plan, ClusterState], Awaitable[tuple[ClusterState, tuple[Binaries, ...]]]
]


class PlanInputs(Struct, frozen=True, kw_only=True):
    """What is known before planning. `planner.plan_upgrade` describes the fields."""

    config: Config
    state: ClusterState
    release_data: ReleaseData = field(default_factory=default_release_data)
    newest_releases: NewestReleases = {}
    accepted: Sequence[Waiver] = ()
    experience: DurationHistory | None = None
    as_of: Plan | None = None


class Lookups(Struct, frozen=True, kw_only=True):
    """The queries that depend on the target or the steps. A saved state has none, and its plan
    cannot be run. `pin` fetches the binaries and returns their checksums."""

    check_compatibility: CompatibilityCheck | None = None
    pin: ChecksumPinner | None = None
    templates: Templates | None = None


NO_LOOKUPS = Lookups()


async def compute_plan(goal: Goal, inputs: PlanInputs, lookups: Lookups = NO_LOOKUPS) -> Plan:
    """Return the unsealed plan for a goal.

    Raises:
        Refused: No safe plan exists. The error lists every reason.
        ArtifactError: A release cannot be downloaded.
    """
    config, state, kubespray = inputs.config, inputs.state, None
    if config.kubespray and inputs.as_of is None:  # A runner that verifies a plan has no checkout.
        kubespray = InventoryFiles(config.kubespray).read(state)
    requested, target, releases = _choose_releases(goal, inputs, kubespray)
    found = await _check(inputs, lookups, target, releases)
    passes = _Passes(inputs, lookups, releases, kubespray, found)
    # The operator did not request a default etcd upgrade, so its problems name the way to omit it.
    hint = (
        f"The plan includes etcd {target.etcd} by default; to upgrade only Kubernetes, pass "
        "`--etcd keep`."
    )
    try:
        plan = await passes.run(target)
    except Refused as refused:
        if target == requested:
            raise
        unrelated = passes.refusals_without_etcd(requested)
        reasons = [r if r in unrelated else f"{r} {hint}" for r in refused.reasons]
        raise Refused(reasons, refused.blockers) from None
    except ArtifactError as error:
        hints = [*_intermediate_release_hint(error.version, target, releases, state)]
        if target != requested and error.component == "etcd":
            hints.append(hint)
        if not hints:
            raise
        raise ArtifactError("\n".join([str(error), *hints])) from error
    return with_inventory_changes(plan, state, config) if kubespray else plan


def _intermediate_release_hint(
    version: str, target: Target, releases: Mapping[str, str], state: ClusterState
) -> Iterator[str]:
    """Explain why the plan needs a release that the operator did not name, and how to change it."""
    running = chain.from_iterable(versions.running(state).values())
    if version in releases.values() and version not in (target.etcd, target.kubernetes, *running):
        yield (
            f"The upgrade passes through {version}. To use another patch release, pass "
            f"`--release {Minor.parse(version)}=VERSION`."
        )


def _choose_releases(
    goal: Goal, inputs: PlanInputs, kubespray: Kubespray | None
) -> tuple[Target, Target, dict[str, str]]:
    """Return the requested target, the target with the default etcd, and each minor's release."""
    running = list(chain.from_iterable(versions.running(inputs.state).values()))
    newest = dict(inputs.newest_releases)
    minors = [minor for text in (goal.kubernetes, goal.etcd) if (minor := minor_of(text))]
    if kubespray:
        newest |= {m: newest_release(kubespray, newest[m]) for m in minors if m in newest}
    releases = releases_by_minor(goal.releases, newest, running)
    if newest and not goal.allow_untested:
        # An unknown minor has no known release. Assume its first one, so that PAWL-K003 refuses it.
        releases = {str(m): f"{m}.0" for m in minors if m not in newest} | releases
    requested = resolve_target(goal, releases)
    target = with_default(requested, inputs.state, inputs.release_data, goal.releases)
    if newest and target.etcd:
        intermediate = etcd.intermediate_releases(Minor.parse(target.etcd))
        releases |= releases_by_minor(goal.releases, newest | intermediate, running)
    return requested, target, releases


async def _check(
    inputs: PlanInputs, lookups: Lookups, target: Target, releases: Mapping[str, str]
) -> PreflightResult:
    """Run the compatibility checks without the skipped workers, or list the checks as skipped."""
    config, state = inputs.config, inputs.state
    if lookups.check_compatibility is None:
        charts = (f"upgrade path of {a.release}" for a in config.add_ons if a.release)
        names = (*PREFLIGHT_CHECKS, "workloads", *charts)
        skipped = (SkippedCheck(name=name, why="planned from a saved state") for name in names)
        return PreflightResult(PlanEvidence(skipped_checks=tuple(skipped)), ())
    planned = inputs.as_of.source.cordoned if inputs.as_of else None
    included = exclude(state, target, config.policy.limits, planned=planned).apply(state)
    return await lookups.check_compatibility(included, target, releases)


@dataclass
class _Passes:
    inputs: PlanInputs
    lookups: Lookups
    releases: Mapping[str, str]
    kubespray: Kubespray | None
    found: PreflightResult

    async def run(self, target: Target) -> Plan:
        state, templates = self.inputs.state, self.lookups.templates
        try:
            first = self._plan(target, state)
        except planner.BlockedPlan as blocked:
            with suppress(StepFailed, Unreachable):
                checked = await with_template_problems(state, blocked.steps, templates)
                if checked is not state:
                    self._plan(target, checked)  # This refusal also has Terraform's blockers.
            raise
        if self.lookups.pin is None:
            return first
        state = await with_template_problems(state, first.steps, templates)
        state, binaries = await self.lookups.pin(first, state)
        if any(query.cause == "no-binary" for query in self.found.evidence.not_validated):
            # The checks can now query the binaries that were downloaded.
            self.found = await _check(self.inputs, self.lookups, target, self.releases)
        return with_version_files(self._plan(target, state, binaries), templates)

    def refusals_without_etcd(self, requested: Target) -> tuple[str, ...]:
        complaints = tuple(c for c in self.found.complaints if c.component != "etcd")
        self.found = PreflightResult(self.found.evidence, complaints)
        try:
            self._plan(requested, self.inputs.state)
        except Refused as refused:
            return refused.reasons
        return ()

    def _plan(self, target: Target, state: ClusterState, binaries: Sequence[Binaries] = ()) -> Plan:
        return planner.plan_upgrade(
            state,
            target,
            self.inputs.config,
            releases=self.releases,
            complaints=self.found.complaints,
            evidence=self.found.evidence,
            waivers=self.inputs.accepted,
            release_data=self.inputs.release_data,
            binaries=binaries,
            experience=self.inputs.experience,
            kubespray=self.kubespray,
            as_of=self.inputs.as_of,
        )
