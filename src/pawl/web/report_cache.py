"""Render the reports of runs for the web UI, and keep those of finished runs.

Building a report reads the whole run and all its probe results, which can take seconds.
"""

from urllib.parse import quote

from pawl.app.reporting.report import read_report
from pawl.core.model.run_state import ENDED
from pawl.core.report import html
from pawl.web.dashboard_cluster import DashboardCluster

MAX_REPORTS = 20


class ReportCache:
    """The most recently viewed reports of all clusters."""

    def __init__(self) -> None:
        self._pages: dict[tuple[object, ...], str] = {}

    async def page(self, cluster: DashboardCluster, run: str) -> str:
        """Return the report of a run as an HTML page."""
        key = _version(cluster, run)
        page = self._pages.pop(key, None) if key else None
        if page is None:
            report = await read_report(cluster.session, run)
            url = f"/cluster/{quote(cluster.name, safe='')}"
            page = html.render(report, url, cluster.with_config_option)
        if key:
            self._pages = {key: page, **dict(list(self._pages.items())[: MAX_REPORTS - 1])}
        return page


def _version(cluster: DashboardCluster, run: str) -> tuple[object, ...] | None:
    """Return a value that changes with a run's report, or None if that can change at any time."""
    journal, latest = cluster.session.journal, cluster.view
    is_unfinished = latest.outcome not in ENDED or cluster.alive
    # The report of an upgrade also covers its rollback.
    if is_unfinished and (run == latest.run or latest.is_rollback):
        return None
    last_event, runs = journal.first_and_last(run, 1)[-1], journal.runs()
    is_polled = runs[0] == latest.run
    return (cluster.path, run, last_event.at, latest.run, is_unfinished) if is_polled else None
