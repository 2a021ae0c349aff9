"""Run some of the preflight checks of `pawl plan` during a scan, to report problems early.

These checks find workloads that would block a drain and incompatible host configuration. The
finding code is used as the rule name in the scan report.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from pawl.check.lint.finding import LintFinding
from pawl.check.scan.facts import UnavailableSource
from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.plan import Target
from pawl.core.model.settings.config import Config
from pawl.core.preflight.checks import in_use, requirements, startup, workloads
from pawl.core.preflight.checks.facts import Check, Facts
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.release_data.store import ReleaseData

CHECKS: tuple[Check, ...] = (
    workloads.obstacles,
    startup.certificates,
    in_use.feature_gates,
    in_use.removed_flags,
    in_use.admission_plugins,
    in_use.configuration,
    in_use.served_apis,
    requirements.runtimes,
    requirements.cgroups,
    requirements.kernels,
    requirements.unsupported_kernels,
    requirements.providers,
)
_API = {
    "PodDisruptionBudget": "policy/v1",
    "Deployment": "apps/v1",
    "StatefulSet": "apps/v1",
    "DaemonSet": "apps/v1",
    "pod": "v1",
}


def findings(
    state: ClusterState,
    uses: Sequence[HostUse],
    target: str,
    config: Config,
    release_data: ReleaseData,
    snapshot: Workloads | None = None,
) -> Iterator[LintFinding]:
    """Yield the preflight findings for upgrading the whole cluster to minor version `target`.

    Workloads are checked only if their `snapshot` is given.
    """
    goal, timeout = Target(kubernetes=f"{target}.0"), config.policy.timeouts.eviction
    facts = Facts(
        state=state,
        target=goal,
        moves=forecast_drains(snapshot, state, goal, eviction_timeout=timeout)
        if snapshot
        else None,
        config=config,
        evidence=PlanEvidence(uses=tuple(uses)),
        release_data=release_data,
    )
    for check in CHECKS:
        for finding in check(facts):
            about, location = finding.about, finding.location
            kind, name = about.kind, about.name
            if location:
                parts = ["hosts", location.host, location.path]
                kind, name = f"{kind} {name}".strip(), location.host
            elif about.host:
                parts, name = (
                    ["hosts", about.host, name if kind == "certificate" else kind],
                    str(replace(about, kind="")),
                )
            else:
                parts = ["live", about.namespace, kind, name]
            yield LintFinding(
                code=finding.code,
                severity=finding.severity,
                path="/".join(part.strip("/") for part in parts if part),
                line=location.line if location else 0,
                api_version=_API.get(kind, ""),
                kind=kind,
                namespace=about.namespace,
                name=name,
                message=f"{finding.message} {finding.remedy}",
                minor=finding.minor,
                grade="proven",
            )


def unavailable_host_sources(uses: Sequence[HostUse]) -> Iterator[UnavailableSource]:
    """Yield an error record for each source of component configuration that could not be read on a
    host."""
    for use in uses:
        for unread in use.unread:
            yield UnavailableSource(
                where=f"hosts/{use.host}/{unread.source.lstrip('/')}", why=unread.why
            )
