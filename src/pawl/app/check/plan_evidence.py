"""Collect the preflight data for `pawl plan`: hosts, binaries, release notes, scan and inventory.

All checks are read-only. A data source that fails becomes a finding. Checks that an option or a
setting skips are listed in the plan.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

import anyio
from msgspec.structs import replace

from pawl.app.check.changelog import urgent_notes
from pawl.app.check.joining_node import try_joining_node
from pawl.app.check.release_data import load_addon_table
from pawl.app.check.waivers import load_acknowledgments
from pawl.app.planning.helm_charts import planned_chart_findings, preview_charts
from pawl.app.planning.restart_checks import with_restart_checks
from pawl.check.changelog.applicability import evaluate_notes
from pawl.check.changelog.facts import ApiFacts, Facts
from pawl.check.lint.finding import LintFinding
from pawl.check.ports.inventory import InventoryCluster
from pawl.check.ports.scan import AuditLogs, ScannableCluster
from pawl.core.drain.execution.dry_runs import with_eviction_denials
from pawl.core.drain.execution.empty_dirs import with_empty_dir_sizes
from pawl.core.drain.planning.forecast import DrainForecast, forecast_drains, nodes_to_drain
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.formats.host_config.error_location import locate_error
from pawl.core.model import waivers
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import PawlError, Refused, StepFailed, Unreachable
from pawl.core.model.facts import etcd_flags
from pawl.core.model.facts.cluster import ClusterState, Unread
from pawl.core.model.facts.host_config import FlagRejection, HostUse
from pawl.core.model.findings import Code, Finding
from pawl.core.model.plan import SkippedCheck, Target
from pawl.core.model.release_notes import Acknowledgement
from pawl.core.model.settings.layout import CLOUD_CONTROLLER, WORKER
from pawl.core.model.version import Minor, Version, release_prefix
from pawl.core.model.version_table import IPVS_DEPRECATED_SINCE, NEWEST_TESTED
from pawl.core.preflight.checks.in_use import CONTROL_PLANE
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.add_on_matrix import Addon
from pawl.core.release_data.store import ReleaseData
from pawl.core.rules import skew
from pawl.core.rules.add_ons import schedules, served_minors
from pawl.core.rules.container_runtime import with_planned_runtimes
from pawl.core.rules.kubeadm_manifests import KubeadmConfig
lazy from pawl.app.check import kubeadm_config
lazy from pawl.app.check.scanning import scan_with_state
lazy from pawl.check.inventory.cloud_controller import skew_findings
lazy from pawl.check.inventory.inventory import build_inventory, plan_findings
lazy from pawl.check.scan.rules import plan_findings as scan_findings
lazy from pawl.check.scan.rules import plan_unread
lazy from pawl.core.ports.hosts import Runtime
lazy from pawl.core.ports.inuse import FlagValidator, HostConfigSnapshot

PREFLIGHT_CHECKS = ("scan", "hosts", "binaries", "changelog", "inventory")
BINARY_UNAVAILABLE = "the binary is neither staged on the hosts nor in the local cache"


@dataclass(frozen=True, slots=True)
class PreflightResult:
    """The preflight data for a plan, and the flags that the target binaries rejected."""

    evidence: PlanEvidence
    complaints: tuple[FlagRejection, ...] = ()


class PreflightCluster(ClusterPorts, ScannableCluster, InventoryCluster, Protocol):
    """The interface through which preflight checks read a cluster. It adds scan, inventory and host
    configuration data to the access that an upgrade itself needs."""

    @property
    def flag_validator(self) -> FlagValidator: ...

    async def read_host_usage(self) -> tuple[HostConfigSnapshot, ...]:
        """Read the component flags and configuration files in use on all hosts."""
        ...

    async def api_facts(self) -> ApiFacts:
        """Read the API data that is needed to decide whether specific release notes apply."""
        ...


@dataclass
class PreflightCollector:
    """Collects the preflight data for one upgrade plan. `skipped_checks` maps the name of each
    skipped check to the reason for skipping it."""

    session: PreflightCluster
    release_data: ReleaseData
    skipped_checks: Mapping[str, str] = field(default_factory=dict)
    lint_waivers: tuple[waivers.Waiver, ...] = ()
    """The waivers that accept findings of the cluster scan by the name of their lint rule."""
    _cached: tuple[tuple[HostConfigSnapshot, ...], PlanEvidence] | None = field(
        default=None, init=False
    )

    async def __call__(
        self, state: ClusterState, target: Target, releases: Mapping[str, str]
    ) -> PreflightResult:
        """Run the preflight checks for an upgrade to `target`.

        Cluster data is read once and cached. A second call, made after the binaries have been
        downloaded, only repeats the flag validation.

        Args:
            releases: Maps each intermediate minor version to the release whose binaries validate
                the flags.
        """
        result = await self._collect(state, target, releases)
        has_machines = any(group.role == "control-plane" for group in state.groups)
        if has_machines and state.kubeadm and result.evidence.kubeadm is None:
            # It configures each new machine, whichever components the plan upgrades.
            config = kubeadm_config.parse_config(await self.session.kube.kubeadm_config())
            return PreflightResult(replace(result.evidence, kubeadm=config), result.complaints)
        return result

    async def _collect(
        self, state: ClusterState, target: Target, releases: Mapping[str, str]
    ) -> PreflightResult:
        if not target.kubernetes:
            moves = await self._forecast_drains(state, target)
            needs_hosts = target.containerd and "hosts" not in self.skipped_checks
            uses = tuple(  # The configuration of the other components is irrelevant to this plan.
                HostUse(host=r.use.host, runtime_deprecations=r.use.runtime_deprecations)
                for r in (await self.session.read_host_usage() if needs_hosts else ())
            )
            return PreflightResult(
                PlanEvidence(moves=moves, uses=uses),
                await self._validate_flags_on_hosts(state, target, ()),
            )
        if self._cached is None:
            readings = (
                () if "hosts" in self.skipped_checks else await self.session.read_host_usage()
            )
            included = {host.name for host in state.hosts}  # without the workers that are left out
            readings = tuple(r for r in readings if r.use.host in included)
            evidence = await self._collect_evidence(state, target, readings)
            self._cached = readings, await self._with_charts(evidence, state, target, releases)
        readings, evidence = self._cached
        staged = await self._validate_flags_on_hosts(state, target, readings)
        validated, not_validated, rejections = await self._validate_flags_locally(
            readings, target, upgrade_path(state, target, releases)
        )
        evidence = await self._with_joining_node(evidence, state, target)
        return PreflightResult(
            replace(evidence, validated_by=validated, not_validated=not_validated),
            tuple(dict.fromkeys((*staged, *rejections))),
        )

    async def _collect_evidence(
        self, state: ClusterState, target: Target, readings: Sequence[HostConfigSnapshot]
    ) -> PlanEvidence:
        """Collect the preflight data that does not require the target binaries."""
        uses = tuple(r.use for r in readings)
        include_notes = "changelog" not in self.skipped_checks
        urgent = await urgent_notes(
            self.release_data,
            oldest_running_version(state, target),
            Version.parse(target.kubernetes),
            download=include_notes and "download" in self.session.config.artifacts.sources,
        )
        # The final notes of an untested version may not exist yet, so they cannot be required.
        missing = [minor for minor in urgent.missing if Minor.parse(minor) <= NEWEST_TESTED]
        newer = [span for span in (*urgent.missing, *urgent.newer) if span not in missing]
        needs_api = urgent.items or Minor.parse(target.kubernetes) >= IPVS_DEPRECATED_SINCE
        api = await self.session.api_facts() if needs_api else ApiFacts()
        in_use = uses if "hosts" not in self.skipped_checks else None
        planned = with_planned_runtimes(state, target)
        # must run before the scan, because it needs ConfigMap values
        moves = await self._forecast_drains(state, target)
        scan, scan_unread, kubeadm = await self._scan(state, target)
        is_scanned = "scan" not in self.skipped_checks and not scan_unread
        facts = Facts(planned, None, in_use, api, scan=scan if is_scanned else None)
        notes = evaluate_notes(urgent.items, facts, self.release_data, self._acknowledged())
        matrix = load_addon_table(self.session.config.findings.addons)
        addons, addons_unread = await self._inventory(state, target, matrix)
        return PlanEvidence(
            uses=uses,
            proxies=api.proxies or (),
            notes=notes if include_notes else (),
            notes_unread=tuple(
                f"The release notes for Kubernetes {minor} are not available."
                for minor in (missing if include_notes else ())
                if self.release_data.covers(minor)  # otherwise PAWL-K003 or PAWL-K007 reports it
            ),
            notes_newer=tuple(
                f"The release notes for {span} are newer than the release data and were not "
                "checked."
                for span in (newer if include_notes else ())
            ),
            moves=moves,
            scan=scan,
            scan_unread=scan_unread,
            kubeadm=kubeadm,
            add_on_matrix=matrix,
            inventory=addons,
            inventory_unread=addons_unread,
            skipped_checks=tuple(
                SkippedCheck(name=what, why=self.skipped_checks[what])
                for what in PREFLIGHT_CHECKS
                if what in self.skipped_checks
            ),
        )

    async def _with_charts(
        self,
        evidence: PlanEvidence,
        state: ClusterState,
        target: Target,
        releases: Mapping[str, str],
    ) -> PlanEvidence:
        """Return the evidence with the rendered charts of the planned Helm upgrades."""
        upgrades = list(schedules(state, target, self.session.config, evidence.add_on_matrix))
        running = [release_prefix(server.version or "") for server in state.api_servers]
        path = [*filter(None, running), *upgrade_path(state, target, releases)]
        start = served_minors(state, target)[0]
        try:
            charts, skipped = await preview_charts(
                self.session, upgrades, start, path, self.release_data
            )
        except (StepFailed, Unreachable) as error:
            raise Refused(
                [f"{Code.INVALID_TARGET} Cannot render the planned Helm charts: {error}"]
            ) from error
        return replace(evidence, charts=charts, skipped_checks=(*evidence.skipped_checks, *skipped))

    async def _with_joining_node(
        self, evidence: PlanEvidence, state: ClusterState, target: Target
    ) -> PlanEvidence:
        has_config = state.kubeadm is not None and state.kubeadm.exists
        if "binaries" in self.skipped_checks or not (
            has_config and target.includes("control-plane")
        ):
            return evidence
        try:
            config = await self.session.kube.kubeadm_config()
            tried = await try_joining_node(self.session.flag_validator, config, state, target)
        except (StepFailed, Unreachable) as error:
            skipped = SkippedCheck(name="a joining control plane node", why=str(error))
            return replace(evidence, skipped_checks=(*evidence.skipped_checks, skipped))
        return replace(evidence, joining_node=tried)

    async def _forecast_drains(self, state: ClusterState, target: Target) -> DrainForecast:
        """Predict how the node drains will go, and report any workload data that is unavailable."""
        try:
            facts = await self.session.workloads.read()
        except Unreachable as error:
            return DrainForecast(unread=(Unread(source="workloads", why=str(error)),))
        hooks = self.session.config.hooks
        nodes = nodes_to_drain(state, target, hooks)
        facts = await with_restart_checks(self.session.kube, facts, nodes)
        facts = await with_empty_dir_sizes(self.session.workloads, facts, nodes)
        with suppress(PawlError):  # Planning needs only read access, and the preflight repeats it.
            facts = await with_eviction_denials(self.session.kube, facts, nodes)
        policy = self.session.config.policy
        return forecast_drains(
            facts,
            state,
            target,
            pace=policy.pace,
            eviction_timeout=policy.timeouts.eviction,
            hooks=hooks,
        )

    async def _scan(
        self, state: ClusterState, target: Target
    ) -> tuple[tuple[Finding, ...], tuple[Unread, ...], KubeadmConfig | None]:
        """Scan objects, field managers, Helm releases and API clients for the target version.

        If the scan is skipped, only the kubeadm configuration is checked.

        Returns:
            The findings, the sources that could not be read, and the parsed kubeadm configuration.
        """
        minor = str(Minor.parse(target.kubernetes))
        if not minor.startswith("1.") or self.release_data.covered_up_to(minor) is None:
            return (), (), None  # an unknown minor version is reported separately
        missing_config: tuple[Finding, ...] = ()
        findings: tuple[LintFinding, ...] = ()
        unread: tuple[Unread, ...] = ()
        parsed_config: KubeadmConfig | None = None
        uses_kubeadm = self.session.config.layout.supports.kubeadm_phases
        try:
            if uses_kubeadm and "kubelet" in components_to_upgrade(target):
                text = await self.session.kube.kubeadm_config()
                missing_config, parsed_config = (
                    tuple(kubeadm_config.check_present(text)),
                    kubeadm_config.parse_config(text),
                )
                findings = tuple(kubeadm_config.lint_config(text, self.release_data, minor))
            if "scan" not in self.skipped_checks:
                report = await scan_with_state(
                    self.session, state, self.release_data, minor, allow_untested=True
                )
                findings, unread = report.findings, plan_unread(report)
        except (StepFailed, Unreachable) as error:
            return (), (Unread(source="the API", why=str(error)),), None
        if parsed_config and (span := skew.api_range(state)):
            findings = tuple(
                f for f in findings if not kubeadm_config.is_converted_in_time(f, span[0])
            )
        findings = waivers.mark(findings, self.lint_waivers, iso_date(state.taken_at))[0]
        return (*missing_config, *scan_findings(findings)), unread, parsed_config

    async def _inventory(
        self, state: ClusterState, target: Target, addons: Sequence[Addon]
    ) -> tuple[tuple[Finding, ...], tuple[Unread, ...]]:
        """Check that the installed add-ons support each minor version on the way to the target."""
        covered = self.release_data.covered_up_to(str(Minor.parse(target.kubernetes)))
        if "inventory" in self.skipped_checks or covered is None:
            return (), ()
        minor = Minor.parse(covered)
        try:
            facts = await self.session.inventory_source(None, AuditLogs(), clients=False).read()
        except PawlError as error:
            return (), (Unread(source="the API", why=str(error)),)
        span = skew.api_range(state)
        start = min(span[0], minor) if span else minor
        upgrades = list(schedules(state, target, self.session.config, addons))
        try:
            charts = await planned_chart_findings(self.session, state, upgrades, start)
        except StepFailed as error:
            raise Refused(
                [f"{Code.INVALID_TARGET} Cannot download a Helm chart: {error}"]
            ) from error
        replaced = {u.config.release for u in upgrades if u.installs}
        releases = (replace(r, kube_version="") if r.key in replaced else r for r in facts.releases)
        facts = replace(facts, releases=tuple(releases))
        inventory = build_inventory(
            facts,
            to=str(minor),
            release_data=self.release_data,
            addons=addons,
            start=str(start),
            upgrades=upgrades,
        )
        violations = skew_findings(inventory, addons, state, upgrades)
        return (*charts, *plan_findings(inventory), *violations), inventory.unread

    async def _validate_flags_on_hosts(
        self, state: ClusterState, target: Target, readings: Sequence[HostConfigSnapshot]
    ) -> tuple[FlagRejection, ...]:
        rejections = await validate_flags_on_hosts(state, target, self.session.runtime)
        uses = {r.use.host: r.use for r in readings}
        return tuple(
            FlagRejection(
                c.host,
                c.component,
                c.version,
                c.complaint,
                locate_error(uses[c.host], c.component, c.complaint) if c.host in uses else "",
            )
            for c in rejections
        )

    async def _validate_flags_locally(
        self, readings: Sequence[HostConfigSnapshot], target: Target, versions: Sequence[str]
    ) -> tuple[tuple[str, ...], tuple[Unread, ...], tuple[FlagRejection, ...]]:
        if "binaries" in self.skipped_checks or not readings:
            return (), (), ()
        binaries = [
            (component, version)
            for version in versions
            for component in components_to_upgrade(target)
            if component != CLOUD_CONTROLLER and any(r.use.of(component) for r in readings)
        ]
        return await validate_flags_locally(
            self.session.flag_validator, readings, binaries, target.kubernetes
        )

    def _acknowledged(self) -> tuple[Acknowledgement, ...]:
        return load_acknowledgments(Path(self.session.config.findings.waivers))


def components_to_upgrade(target: Target) -> tuple[str, ...]:
    """Return the Kubernetes components that the plan upgrades."""
    only = target.only
    return (CONTROL_PLANE if not only or "control-plane" in only else ()) + (
        WORKER if not only or "nodes" in only else ()
    )


def oldest_running_version(state: ClusterState, target: Target) -> Version:
    """Return the oldest running version of the components to upgrade.

    The relevant release notes start at this version.
    """
    running = [v for a in state.api_servers if (v := a.version)]
    if not target.only or "nodes" in target.only:
        running += [v for n in state.nodes if (v := n.kubelet)]
    known = [Version.parse(v) for v in running]
    return min(known, default=Version.parse(target.kubernetes))


def upgrade_path(
    state: ClusterState, target: Target, releases: Mapping[str, str]
) -> tuple[str, ...]:
    """Return the releases that the control plane is upgraded through, one per minor version.

    The last one is the target.
    """
    to = Version.parse(target.kubernetes)
    minor = oldest_running_version(state, target).minor_line + 1
    intermediate: list[str] = []
    while minor < to.minor_line:
        if release := releases.get(str(minor)):
            intermediate.append(release)
        minor = minor + 1
    return (*intermediate, str(to))


async def validate_flags_locally(
    flag_validator: FlagValidator,
    readings: Sequence[HostConfigSnapshot],
    binaries: Iterable[tuple[str, str]],
    target: str,
) -> tuple[tuple[str, ...], tuple[Unread, ...], tuple[FlagRejection, ...]]:
    """Validate the hosts' flags against locally available binaries.

    A missing binary is only reported for the target version, not for intermediate versions.

    Args:
        binaries: The (component, version) pairs to validate against.

    Returns:
        The binaries that were run, those that could not be run, and the rejected flags.
    """
    validated: list[str] = []
    missing: list[Unread] = []
    rejections: list[FlagRejection] = []

    async def validate(component: str, version: str) -> None:
        try:
            answer = await flag_validator.validate(readings, component, version)
        except Unreachable as error:
            missing.append(Unread(source=f"{component} {version}", why=str(error)))
            return
        if answer is not None:
            validated.append(f"{component} {version}")
            rejections.extend(answer)
        elif version == target:
            missing.append(
                Unread(source=f"{component} {version}", why=BINARY_UNAVAILABLE, cause="no-binary")
            )

    async with anyio.create_task_group() as group:
        for component, version in binaries:
            group.start_soon(validate, component, version)
    return (
        tuple(sorted(validated)),
        tuple(sorted(missing, key=lambda m: m.source)),
        tuple(sorted(rejections, key=_sort_key)),
    )


def _sort_key(complaint: FlagRejection) -> tuple[str, ...]:
    return (complaint.host, complaint.component, complaint.version, complaint.complaint)


async def validate_flags_on_hosts(
    state: ClusterState, target: Target, runtime: Runtime
) -> tuple[FlagRejection, ...]:
    """Check whether the target binaries that are staged on the hosts accept the current flags.

    Unreachable hosts are skipped, because the run repeats this check before it stops a component.
    """
    rejections: list[FlagRejection] = []

    async def validate(host: str, component: str, version: str, flags: tuple[str, ...]) -> None:
        with suppress(Unreachable):
            errors = await runtime.flag_errors(host, component, version, flags)
            rejections.extend(FlagRejection(host, component, version, error) for error in errors)

    async with anyio.create_task_group() as group:
        for host in state.hosts:
            for installed in host.installed:
                component = installed.component
                version = target.etcd if component == "etcd" else target.kubernetes
                # Only run binaries verified on the host; any other file with that name is
                # untrusted.
                ready = bool(installed.staged.get(version))
                if (
                    host.reachable
                    and version
                    and ready
                    and installed.selected_version not in ("", version)
                ):
                    in_use = installed.flags
                    if component == "etcd":
                        in_use = etcd_flags.for_validation(version, state.members, installed)
                    group.start_soon(validate, host.name, component, version, in_use)
    return tuple(sorted(rejections, key=_sort_key))
