"""Scan a cluster. Shared by `pawl check scan` and `pawl plan`."""

from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from pawl.app.check.release_data import release_data_for
from pawl.app.check.waivers import load as load_waivers
from pawl.check.lint import waive
from pawl.check.lint.finding import Report
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.ports.scan import AuditLogs, ScannableCluster, ScanSource
from pawl.check.scan import plan_checks
from pawl.check.scan.collect import Collector
from pawl.check.scan.facts import UnavailableSource
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.version import Version
from pawl.core.ports.clock import Clock
from pawl.core.ports.workloads import WorkloadReader
from pawl.core.release_data.queries import require_known_minor
from pawl.core.release_data.store import ReleaseData

DEFAULT_LOGS = AuditLogs()
IGNORED_SOURCES = ("etcd", "load balancer", "machines")
"""The parts of the cluster state that a compatibility scan does not need. The scan reports no error
if they cannot be read."""


class LiveCluster(ScannableCluster, Protocol):
    """The interface to a live cluster for a scan that runs outside of planning and must therefore
    read the cluster state and host configuration itself."""

    @property
    def clock(self) -> Clock: ...
    @property
    def workloads(self) -> WorkloadReader: ...
    async def observe(self) -> ClusterState: ...
    async def uses(self) -> tuple[HostUse, ...]: ...


async def scan_live(
    cluster: LiveCluster,
    to: str = "",
    *,
    corrections: Sequence[Path] = (),
    waivers: Path | None = None,
    logs: AuditLogs = DEFAULT_LOGS,
    state: ClusterState | None = None,
) -> Report:
    """Observe the cluster, scan it for a target version, and apply waivers to the report.

    Args:
        to: The target minor version. Defaults to the next one.
        corrections: Files with corrections to the release data.
        waivers: The waivers file. Defaults to the file named in pawl.yaml, if it exists.
        state: The cluster state, if the caller has already observed it.
    """
    rule_waivers = load_waivers(cluster.config.findings.waivers, waivers).by_rule
    report = await scan_with_state(
        cluster,
        state or await cluster.observe(),
        release_data_for(cluster.config, corrections),
        to,
        logs=logs,
        uses=await cluster.uses(),
        workloads=await cluster.workloads.read(),
    )
    return waive.apply(report, rule_waivers, iso_date(cluster.clock.now()))


async def scan(source: ScanSource, collector: Collector) -> Report:
    """Read the scan data from a cluster, evaluate it and return the scan report. The report lists
    the sources that could not be read in `not_read`."""
    await source.read(collector.add)
    return collector.report()


async def scan_with_state(
    cluster: ScannableCluster,
    state: ClusterState,
    release_data: ReleaseData,
    to: str = "",
    *,
    logs: AuditLogs = DEFAULT_LOGS,
    uses: Sequence[HostUse] = (),
    workloads: Workloads | None = None,
    allow_untested: bool = False,
) -> Report:
    """Scan a cluster whose current state has already been observed.

    Args:
        to: The target minor version. Defaults to the next one.
        uses: The component configuration on each host, if the hosts were read.
        workloads: The workloads to check. A plan omits them, because it checks them itself.
        allow_untested: Whether the report is complete even if the target has no release data.

    Raises:
        ConfigError: The target is invalid, or older than the release data.
    """
    target = require_known_minor(release_data, to or next_minor(state), or_newer=True)
    collector = Collector(
        ManifestChecker(release_data, target),
        now=state.taken_at,
        audit_days=logs.days,
        certificate_days=cluster.config.policy.limits.certificate_days,
    )
    collector.keep(
        plan_checks.findings(state, uses, target, cluster.config, release_data, workloads)
    )
    if not release_data.covers(target) and not allow_untested:
        why = f"it ends at {release_data.newest}, so later removals are found only if announced"
        collector.add([UnavailableSource(where="release data", why=why)])
    collector.add(plan_checks.unavailable_host_sources(uses))
    collector.add(
        UnavailableSource(where=f"status/{u.source}", why=u.why)
        for u in (*state.unread, *(workloads.gaps if workloads else ()))
        if not u.source.startswith(IGNORED_SOURCES)
    )
    return await scan(cluster.scan_source(collector.verdicts, state, logs), collector)


def next_minor(state: ClusterState) -> str:
    """Return the minor version that follows the oldest API server's version."""
    minors = [Version.parse(a.version).minor_line for a in state.api_servers if a.version]
    if not minors:
        raise Unreachable("no API server reported its version; specify the target with --to")
    return str(min(minors) + 1)
