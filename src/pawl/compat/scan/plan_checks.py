"""What the checks of a plan find that a scan can tell long before anybody plans: what would make a
drain wait for ever, and what the hosts have in use.

One judge for both. The rule of such a finding is its code.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pawl.compat.inuse.facts import HostUse
from pawl.compat.knowledge.store import Knowledge
from pawl.compat.lint.finding import LintFinding
from pawl.compat.scan.facts import Missed
from pawl.model.facts.cluster import ClusterState
from pawl.model.findings import Finding
from pawl.model.plan import Target
from pawl.model.settings.config import Config
from pawl.rules.checks import CODES, demands, in_use, startup, workloads
from pawl.rules.checks.facts import Check, Facts
from pawl.rules.plan_evidence import PlanEvidence

CHECKS: tuple[Check, ...] = (
    workloads.budgets,
    workloads.overlapping,
    workloads.workloads,
    workloads.webhooks,
    startup.certificates,
    in_use.feature_gates,
    in_use.removed_flags,
    in_use.admission_plugins,
    in_use.configuration,
    in_use.served_apis,
    demands.runtimes,
    demands.cgroups,
    demands.kernels,
    demands.providers,
)
_ITS_CODES = ("PAWL-U", "PAWL-W", "PAWL-H003", "PAWL-H013")
MEANINGS = {code: said for code, said in CODES.items() if code.startswith(_ITS_CODES)}
"""Code -> meaning of everything that may be found here."""
_API = {
    "PodDisruptionBudget": "policy/v1",
    "Deployment": "apps/v1",
    "StatefulSet": "apps/v1",
    "DaemonSet": "apps/v1",
    "pod": "v1",
}


def findings(
    state: ClusterState, uses: Sequence[HostUse], target: str, config: Config, tables: Knowledge
) -> Iterator[LintFinding]:
    """Yield what would hinder an upgrade of the whole cluster to minor `target`."""
    facts = Facts(
        state=state,
        target=Target(kubernetes=f"{target}.0"),
        config=config,
        evidence=PlanEvidence(uses=tuple(uses)),
        knowledge=tables,
    )
    for check in CHECKS:
        for found in check(facts):
            path, line, kind, namespace, name = _place(found)
            yield LintFinding(
                rule=found.code,
                severity=found.severity,
                path=path,
                line=line,
                api_version=_API.get(kind, ""),
                kind=kind,
                namespace=namespace,
                name=name,
                message=f"{found.message} {found.remedy}",
                minor=found.minor,
                grade="proven",
            )


def _place(found: Finding) -> tuple[str, int, str, str, str]:
    """Return path, line, kind, namespace and name of what a finding is about."""
    if found.where:
        host, _, rest = found.where.partition(":")
        file, _, line = rest.rpartition(":")
        if not line.isdigit():
            file, line = rest, "0"
        path = f"hosts/{host}/{file.lstrip('/')}".rstrip("/")
        return path, int(line), found.subject.partition(" on ")[0], "", host
    kind, _, rest = found.subject.partition(" ")
    namespace, slash, name = rest.partition("/")
    if slash and kind in _API:
        return f"live/{namespace}/{kind}/{name}", 0, kind, namespace, name
    if kind == "certificate":
        file, _, host = rest.rpartition(" on ")
        return f"hosts/{host}/{file.lstrip('/')}", 0, kind, "", rest
    return f"live/{kind}/{rest}", 0, kind, "", rest


def missed(uses: Sequence[HostUse]) -> Iterator[Missed]:
    """Yield what a component reads and this scan could not."""
    for use in uses:
        for unread in use.unread:
            yield Missed(where=f"hosts/{use.host}/{unread.source.lstrip('/')}", why=unread.why)
