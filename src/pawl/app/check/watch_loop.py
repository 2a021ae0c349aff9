"""The main loop of `pawl check watch`: scan, compare, record, notify, wait.

A scan is read-only and can be canceled at any time. The steps after it are shielded from
cancellation, and each delivered notification is recorded immediately. A stop or a crash therefore
causes at most one duplicate notification, which has the same ID as the original.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field

import anyio

from pawl.check.ownership import Ownership
from pawl.check.ports.history import History
from pawl.check.ports.notifier import Notifier, Undeliverable
from pawl.check.watch import notifications
from pawl.check.watch.events import AnyEvent, NotificationFailed, Notified, RoundFailed
from pawl.check.watch.notifications import FindingsNotification
from pawl.check.watch.state import WatchState, compare, replay_history
from pawl.check.watch.tracked_finding import RoundResult
from pawl.core.model.errors import PawlError
from pawl.core.model.plural import counted
from pawl.core.ports.clock import Clock


@dataclass(frozen=True, slots=True)
class WatcherSettings:
    """Settings for the periodic cluster scan of `pawl check watch`. `mail` maps each email notifier
    to its allowed recipient domains."""

    cluster: str
    target: str = ""
    deadline: str = ""
    digest_days: float = 7.0
    mail: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


class Watcher:
    """Scans a cluster periodically and notifies owners of new findings.

    Args:
        scan: Runs one scan of the cluster.
        ownership: Loads the ownership file. It is called in each round, so that edits take effect.
        log: Receives log lines.
    """

    def __init__(
        self,
        *,
        scan: Callable[[], Awaitable[RoundResult]],
        history: History,
        notifiers: Mapping[str, Notifier],
        ownership: Callable[[], Ownership],
        clock: Clock,
        settings: WatcherSettings,
        log: Callable[[str], None],
    ) -> None:
        self._scan, self._history, self._notifiers = scan, history, notifiers
        self._ownership, self._clock, self._settings = ownership, clock, settings
        self._log = log
        self.state: WatchState = replay_history(history.events())

    async def run(self, interval_seconds: float, stop: anyio.Event) -> None:
        """Scan the cluster and send notifications every `interval_seconds` seconds until `stop` is
        set. A failed scan does not end the loop."""
        while not stop.is_set():
            async with anyio.create_task_group() as group:
                group.start_soon(_cancel_on, stop, group.cancel_scope)
                await self.run_round()
                group.cancel_scope.cancel()
            if stop.is_set():
                return
            async with anyio.create_task_group() as group:
                group.start_soon(_cancel_on, stop, group.cancel_scope)
                await self._clock.sleep(interval_seconds)
                group.cancel_scope.cancel()

    async def run_round(self) -> RoundResult | None:
        """Scan the cluster once, record the changes and send notifications.

        Returns None if the scan failed.
        """
        started = self._clock.now()
        try:
            result = await self._scan()
        except PawlError as error:
            self._record(RoundFailed(at=self._clock.now(), why=str(error)))
            self._log(f"scan failed: {error}")
            return None
        with anyio.CancelScope(shield=True):
            now = self._clock.now()
            events = compare(self.state, result, now, now - started)
            self._record(*events)
            self._log(_round_summary(self.state, events, result))
            await self._notify_owners(result.target)
        return result

    def pending_notifications(self, target: str) -> tuple[FindingsNotification, ...]:
        """Return the notifications that would be sent now."""
        s = self._settings
        return notifications.due_notifications(
            self.state,
            self._ownership(),
            self._clock.now(),
            cluster=s.cluster,
            target=s.target or target,
            deadline=s.deadline,
            digest_days=s.digest_days,
            mail=s.mail,
        )

    async def _notify_owners(self, target: str) -> None:
        try:
            pending = self.pending_notifications(target)
        except PawlError as error:
            self._log(f"no notifications were sent: {error}")
            return
        for notification in pending:
            self._record(await self._deliver(notification))

    async def _deliver(self, notification: FindingsNotification) -> AnyEvent:
        notifier = self._notifiers.get(notification.notifier)
        try:
            if notifier is None:
                name = notification.notifier
                raise Undeliverable(
                    f"notifier {name} is used in the ownership file but not defined in pawl.yaml"
                )
            await notifier.send(notification)
        except Undeliverable as error:
            self._log(f"notification failed: {error}; retrying in the next round")
            return NotificationFailed(
                at=self._clock.now(),
                notification=notification.id,
                route=notification.route,
                why=str(error),
            )
        self._log(
            f"notified {notification.owner} via {notification.notifier}: {notification.subject}"
        )
        return Notified(
            at=self._clock.now(),
            notification=notification.id,
            route=notification.route,
            owner=notification.owner,
            keys=tuple(s.key for s in notification.new),
        )

    def _record(self, *events: AnyEvent) -> None:
        self._history.append(events)
        for event in events:
            self.state.apply(event)


async def _cancel_on(stop: anyio.Event, scope: anyio.CancelScope) -> None:
    await stop.wait()
    scope.cancel()


def _round_summary(state: WatchState, events: tuple[AnyEvent, ...], result: RoundResult) -> str:
    counts = Counter(type(event).__name__ for event in events)
    unread = (
        f"; {counted(len(result.unread), 'source')} could not be read, so no finding was marked "
        "resolved"
        if result.unread
        else ""
    )
    return (
        f"{counted(len(state.open), 'finding')} open before Kubernetes {result.target}: "
        f"{counts['Appeared']} new, {counts['Resolved']} resolved{unread}"
    )
