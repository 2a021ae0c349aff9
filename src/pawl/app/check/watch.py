"""Set up `pawl check watch` for a cluster: the scan function, the ownership file and the
watcher."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from pawl.app.check.inventory import take_inventory
from pawl.app.check.release_data import release_data_for
from pawl.app.check.scanning import scan_with_state
from pawl.app.check.waivers import WaiverSet, load_if_exists
from pawl.app.check.watch_loop import Watcher, WatcherSettings
from pawl.check.lint import waive
from pawl.check.ownership import Ownership, decode
from pawl.check.ports.history import History
from pawl.check.ports.notifier import Notifier
from pawl.check.ports.scan import AuditLogs
from pawl.check.watch.tracked_finding import RoundResult, from_inventory, from_scan
from pawl.core.model.dates import iso_date
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.settings.config import Config
from pawl.core.preflight import skew
from pawl.core.release_data.queries import require_known_minor

if TYPE_CHECKING:
    from pawl.app.cluster import Cluster


def build_watcher(
    cluster: Cluster,
    to: str = "",
    *,
    history: History,
    notifiers: Mapping[str, Notifier],
    log: Callable[[str], None],
) -> Watcher:
    """Create a watcher that scans the cluster, records findings and notifies their owners.

    Args:
        to: The target minor version. Defaults to `watch.to`, or else the next one.
        log: Receives log lines.

    Raises:
        ConfigError: The release data does not cover the target, or the ownership file is invalid.
            Both are checked before the cluster is read.
    """
    settings = cluster.config.watch
    if target := to or settings.to:
        require_known_minor(release_data_for(cluster.config), target)
    load_owners = ownership_loader(settings.owners)
    load_owners()
    return Watcher(
        scan=make_scanner(cluster, target),
        history=history,
        notifiers=notifiers,
        ownership=load_owners,
        clock=cluster.clock,
        settings=WatcherSettings(
            cluster=cluster.config.cluster,
            target=target,
            deadline=settings.deadline,
            digest_days=settings.digest_days,
            mail={
                n.name: tuple(d.lower() for d in n.domains)
                for n in settings.notifiers
                if n.kind == "email"
            },
        ),
        log=log,
    )


def make_scanner(cluster: Cluster, to: str) -> Callable[[], Awaitable[RoundResult]]:
    """Return a function that scans the cluster once for upgrade problems and lists its API clients
    and add-ons. Both tasks share the same Kubernetes API list responses.

    Args:
        to: The target minor version. If empty, the next one is used, or the newest known one if
            the next is unknown.
    """

    async def run_round() -> RoundResult:
        config = cluster.config
        waivers = load_watch_waivers(config)
        owners = ownership_loader(config.watch.owners)()
        tables = release_data_for(config)
        with cluster.cached_lists():
            state = await cluster.observer.observe()
            span = skew.api_range(state)
            following = str(span[0] + 1) if span else tables.newest
            if not tables.covers(following):
                following = tables.newest
            workloads = await cluster.workloads.read()
            report = await scan_with_state(
                cluster, state, tables, to or following, workloads=workloads
            )
            listed = await take_inventory(
                cluster, state, report.target, owners=owners, waivers=waivers, logs=AuditLogs()
            )
        report = waive.apply(report, waivers.by_rule, iso_date(cluster.clock.now()))
        return RoundResult(
            findings=(*from_inventory(listed), *from_scan(report.findings, owners)),
            unread=(
                *listed.unread,
                *(Unread(source=n.path, why=n.why) for n in report.not_read if not n.waived),
            ),
            server=listed.server,
            target=report.target,
        )

    return run_round


def load_watch_waivers(config: Config) -> WaiverSet:
    """Load the waivers from `findings.waivers`. A missing file is treated as empty."""
    return load_if_exists(Path(config.findings.waivers))


def ownership_loader(path: str) -> Callable[[], Ownership]:
    """Return a function that reloads the ownership file on each call. An empty path means no
    owners."""
    from pawl.core.adapters.yaml_file import read

    return lambda: decode(read(Path(path)), path) if path else Ownership()
