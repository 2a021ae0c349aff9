"""Warn if a plan installs a release that was rolled back, or whose latest rehearsal failed."""

from contextlib import suppress

from pawl.app.reporting.report import recent_runs
from pawl.core.decision.rehearsal_policy import FAILED_REHEARSAL
from pawl.core.engine import run_records
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import PawlError
from pawl.core.model.findings import Code, Finding, Subject, finding
from pawl.core.model.plan import Plan
from pawl.core.model.rehearsal import Verdict
from pawl.core.planning.plan_releases import installed_releases


async def earlier_attempts(cluster: ClusterPorts, plan: Plan) -> list[Finding]:
    """Return a finding for each such release. Only the journal has the rehearsals, because they
    never write to the cluster."""
    journal, causes = cluster.journal, dict[str, str]()
    for run, earlier in recent_runs(journal):  # pawl 0.5 did not store the cause in the cluster.
        causes = run_records.rollback_causes(journal, run, earlier) | causes
    with suppress(PawlError):  # The checks report an unreadable API.
        causes |= await cluster.kube.read_record(run_records.CONFIG_MAP)
    rehearsals = read_run_state(journal, APPROVALS).rehearsals.values()
    conclusive = [r for r in rehearsals if r.verdict is not Verdict.NOT_REHEARSED]
    releases = {("etcd" if c == "etcd" else "kubernetes", v) for c, v in installed_releases(plan)}
    found = []
    for product, release in sorted(releases):
        subject = f"{'etcd' if product == 'etcd' else 'Kubernetes'} {release}"
        if cause := causes.get(run_records.release_key(product, release)):
            message = f"was rolled back {cause[: run_records.MAX_TEXT_LENGTH]}"
            found.append(finding(Code.RELEASE_FAILED_BEFORE, subject, message))
        tried = [r for r in conclusive if any(stage.hop == release for stage in r.stages)]
        if latest := max(tried, key=lambda r: r.at, default=None):
            blockers = [f for s in latest.stages if s.hop == release for f in s.findings]
            for first in [f for f in blockers if f.is_blocking][:1]:
                cause = f"{first.code} {first.subject}: {first.message}"
                message = f"failed its rehearsal on {iso_date(latest.at)}. {cause}"
                about = Subject(name=subject, part=FAILED_REHEARSAL)
                found.append(finding(Code.RELEASE_FAILED_BEFORE, about, message))
    return found
