"""Scan a cluster and notify the owners of its findings. Nothing is stored between scans."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from pawl.app.check.inventory import load_ownership, take_inventory
from pawl.app.check.scanning import DEFAULT_LOGS, scan_live
from pawl.app.check.waivers import load
from pawl.check.lint.finding import NotRead, Report
from pawl.check.notifications import build_notifications
from pawl.check.ports.notifier import Notifier, Undeliverable
from pawl.check.ports.scan import AuditLogs
from pawl.core.model.dates import iso_date
from pawl.core.model.notification import Notification
from pawl.core.model.plural import abbreviate
lazy from pawl.app.session.complete import Session


async def scan_and_notify(
    session: Session,
    notifiers: Mapping[str, Notifier],
    to: str = "",
    *,
    corrections: Sequence[Path] = (),
    waivers: Path | None = None,
    logs: AuditLogs = DEFAULT_LOGS,
) -> tuple[Report, list[str]]:
    """Scan the cluster, check its add-ons, and send each owner all of their open findings.

    `notifiers` holds the channels by name. See `scan_live` for the other arguments.

    Returns:
        The scan report, and an error message for each notification that was not delivered.

    Raises:
        ConfigError: The release data does not cover the target, or an input file is invalid.
    """
    config = session.config
    ownership = load_ownership(config.findings.owners)
    accepted = load(config.findings.waivers, waivers)
    with session.cached_lists():
        state = await session.observe()
        report = await scan_live(
            session, to, corrections=corrections, waivers=waivers, logs=logs, state=state
        )
        inventory = await take_inventory(
            session, state, report.target, owners=ownership, waivers=accepted, logs=logs
        )
    listed = {source.path for source in report.not_read}
    unread = [NotRead(path=u.source, why=u.why) for u in inventory.unread if u.source not in listed]
    report = replace(report, not_read=(*report.not_read, *unread))
    notifications, without_contact = build_notifications(
        report,
        inventory,
        ownership,
        cluster=config.cluster,
        today=iso_date(session.clock.now()),
        mail={
            n.name: tuple(map(str.lower, n.domains)) for n in config.notifiers if n.kind == "email"
        },
    )
    errors = await deliver(notifications, notifiers)
    if without_contact:
        errors.append(
            f"these owners have no notifier: {abbreviate(without_contact)}. Add them or a "
            "`default` entry to the ownership file (findings.owners in pawl.yaml)"
        )
    return report, errors


async def deliver(
    notifications: Sequence[Notification], notifiers: Mapping[str, Notifier]
) -> list[str]:
    """Send all notifications, even if some fail, and return an error message for each failure."""
    errors = []
    for notification in notifications:
        name = notification.notifier
        try:
            if name not in notifiers:
                raise Undeliverable(
                    f"notifier {name} is in the ownership file but not in pawl.yaml"
                )
            await notifiers[name].send(notification)
        except Undeliverable as error:
            errors.append(f"owner {notification.owner} was not notified: {error}")
    return errors
