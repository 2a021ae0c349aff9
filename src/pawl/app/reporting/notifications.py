"""Send notifications about a cluster's runs through the notifiers in its pawl.yaml.

The process that executes a run sends that run's notifications. `pawl serve` sends those for which
no process exists: a plan that nobody has approved or started, or a run whose process has died.
Delivered notifications are recorded in the journal, so that they are not repeated by the other
sender or after a restart.
"""

import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import anyio
from msgspec.structs import replace

from pawl.app.reporting.cluster_facts import latest_run_facts, plan_facts
from pawl.app.reporting.journal_summary import JournalSummary
from pawl.app.session.complete import Session
from pawl.check.ports.notifier import Undeliverable
from pawl.core.decision.cluster_status import ClusterStatus, Runner, cluster_status
from pawl.core.decision.run_notifications import alert_for, notification
from pawl.core.engine.concurrent import first_exception
from pawl.core.engine.run_journal import APPROVALS
from pawl.core.model.events import Notified
from pawl.core.model.pawl_version import __version__
from pawl.core.model.run_state import ENDED
from pawl.core.model.typed_text import split_typed
from pawl.output.suggested import with_user_options
lazy from pawl.check.adapters.notify import build_notifiers

POLL_INTERVAL = 15.0
"""Seconds between checks of whether a run is waiting for an operator."""
RETRY_DELAYS = (5.0, 30.0)
"""Seconds to wait before each retry of an undelivered end-of-run notification. Many runs can end at
once, and chat services accept only one message per second."""


async def notify_status(
    session: Session, journal_summary: JournalSummary, current_status: ClusterStatus
) -> bool:
    """Send the notifications about a cluster's status that have not been delivered yet.

    Delivery failures are logged to standard error and retried on the next call.

    Args:
        session: The cluster.
        journal_summary: The journal summary, which lists the delivered notifications.
        current_status: The cluster's current status.

    Returns:
        Whether all notifications have been delivered.
    """
    config = session.config
    update = alert_for(current_status, journal_summary.view)
    if update is None or not any(n.runs for n in config.notifiers):
        return True
    options = {"--config": str(session.path)}
    update = replace(update, command=with_user_options(update.command, options))
    parts = split_typed(current_status.why, journal_summary.quoted)
    why = "".join(part if typed else with_user_options(part, options) for part, typed in parts)
    concerns = tuple(with_user_options(each, options) for each in current_status.concerns)
    current_status = replace(current_status, why=why, concerns=concerns)
    notifications = [
        notification(config.cluster, update, current_status, reader, config.web_ui.url)
        for reader in config.notifiers
        if reader.runs
    ]
    delivered = True
    if due := [
        pending for pending in notifications if pending.id not in journal_summary.notifications
    ]:
        senders = build_notifiers(
            [n for n in config.notifiers if n.runs], agent=f"pawl/{__version__}"
        )
        for pending in due:
            with anyio.CancelScope(shield=True):  # A delivered notification must be recorded.
                try:
                    await senders[pending.notifier].send(pending)
                except Undeliverable as error:
                    why = f"{config.cluster} {pending.status}: {error}"
                    print(f"pawl: notification failed: {why}", file=sys.stderr)
                    delivered = False
                    continue
                journal_summary.notifications.add(pending.id)
                session.journal.append(
                    Notified(at=session.clock.now(), run=APPROVALS, id=pending.id)
                )
    return delivered


@asynccontextmanager
async def run_notifications(
    session: Session, plan: str, retry_delays: Sequence[float] = RETRY_DELAYS
) -> AsyncIterator[None]:
    """Send notifications while the enclosed run waits for an operator, and when the run ends.

    A notification failure never affects the run.

    Args:
        session: The cluster.
        plan: The digest of the plan that is being run.
        retry_delays: Seconds to wait before each retry of the final notification.
    """
    if not any(n.runs for n in session.config.notifiers):
        yield
        return
    journal_summary = JournalSummary(session.journal)
    has_returned = False  # A completed run has no verdict until its post-run checks have ended.

    async def try_notify() -> bool:
        try:
            return await notify()
        except Exception as error:  # A notification error must not stop the run.
            print(f"pawl: notification failed: {error}", file=sys.stderr)
            return True

    async def notify() -> bool:
        journal_summary.read()
        view = journal_summary.view
        if view.outcome == "interrupted":
            return True  # The operator who interrupted the run already knows.
        if plan in journal_summary.unstarted:
            if plan in journal_summary.history.canceled:
                return True
            facts = plan_facts(session, journal_summary, plan)
        elif view.outcome not in ENDED:  # A rollback can continue with a later plan.
            facts = plan_facts(session, journal_summary, view.plan)
        elif has_returned:
            facts = replace(latest_run_facts(session, journal_summary), runner=Runner())
        else:
            return True
        status = cluster_status(facts, session.clock.now(), session.config.policy)
        if status.kind in ("approved", "stopped") and not has_returned:
            return True  # This process is about to record its request.
        return await notify_status(session, journal_summary, status)

    async def notify_periodically() -> None:
        while True:
            await anyio.sleep(POLL_INTERVAL)
            await try_notify()

    try:
        async with anyio.create_task_group() as group:
            group.start_soon(notify_periodically)
            yield
            group.cancel_scope.cancel()
    except BaseExceptionGroup as errors:
        raise first_exception(errors) from None
    has_returned = True
    for seconds in (*retry_delays, 0.0):
        if await try_notify():
            break
        await anyio.sleep(seconds)
