"""The list of all clusters, with those that need attention first."""

from collections import Counter
from functools import lru_cache
from itertools import takewhile
from pathlib import Path

import msgspec

from pawl.core.decision.cluster_status import COMPLETED, KINDS, ClusterStatus
from pawl.core.model.plural import counted
from pawl.output.suggested import with_user_options
from pawl.web.dashboard import Dashboard
from pawl.web.dashboard_cluster import DashboardCluster
from pawl.web.pages import Page, completion_estimate, render

PAGE_SIZE = 50
"""Number of clusters per page of the overview. A thousand rows would be half a megabyte."""
MAX_MESSAGE_LINES = 3


class ClusterFilter(msgspec.Struct, frozen=True, kw_only=True):
    """The filter and pagination settings of the cluster overview.

    Attributes:
        only: "attention" to show only clusters that need operator action.
        name: A substring of the cluster name.
        offset: The index of the first cluster to show.
    """

    only: str = ""
    name: str = ""
    offset: int = 0


def overview_page(dashboard: Dashboard, filters: ClusterFilter) -> Page:
    """Render the cluster overview."""
    rows = dashboard.rows(filters.only, filters.name)
    statuses = [cluster.status for cluster in dashboard.clusters.values()]
    counts = Counter(status.kind for status in statuses)
    urgent = [status.kind for status in statuses if status.needs_attention]
    title = f"{counted(len(urgent), 'cluster', 'need')} attention" if urgent else "No action needed"
    lines = [_row(cluster) for cluster in rows[filters.offset : filters.offset + PAGE_SIZE]]
    parts = {
        "totals": render(
            "totals.html",
            title=title,
            totals=[(kind, counts[kind], kind in urgent) for kind in KINDS if counts[kind]],
            config_error=dashboard.config_error,
        ),
        **{f"row-{n}": lines[n] if n < len(lines) else "" for n in range(PAGE_SIZE)},
        "pagination": render(
            "pagination.html",
            filters=filters,
            matches=len(rows),
            size=PAGE_SIZE,
            remaining=max(0, len(rows) - filters.offset - PAGE_SIZE),
        ),
    }
    return Page(title, "overview.html", parts)


def _row(cluster: DashboardCluster) -> str:
    status = cluster.status
    quoted = frozenset(cluster.quoted)
    version, estimate = cluster.kubernetes_version(), completion_estimate(cluster)
    return _render_row(cluster.name, cluster.path, status, quoted, version, estimate)


@lru_cache(maxsize=4096)
def _render_row(
    name: str,
    path: Path,
    status: ClusterStatus,
    quoted: frozenset[str],
    version: str,
    estimate: str,
) -> str:
    return render(
        "row.html",
        name=name,
        with_options=lambda text: with_user_options(text, {"--config": str(path)}),
        quoted=quoted,
        status=status,
        version=version,
        message=_headline(status),
        estimate=estimate,
    )


def _headline(status: ClusterStatus) -> str:
    """Return the start of a verdict, or the first line of another message with its details. The
    advice that follows is on the cluster's page."""
    first, *rest = status.why.split("\n")
    details = takewhile(lambda line: line.startswith(" ") or status.kind in COMPLETED, rest)
    return "\n".join([first, *details][:MAX_MESSAGE_LINES])
