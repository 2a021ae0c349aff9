"""Decide which notifications to send. Each finding is announced once per owner and channel.

Each scan round sends one notification per owner and channel, covering all new findings. A digest of
all open findings follows every `digest_days` as a reminder; a notification about new findings
resets that timer. The deadline is the date of the planned upgrade.
"""

from __future__ import annotations

import hashlib
import re
from collections import defaultdict
from collections.abc import Mapping
from datetime import UTC, date, datetime

import msgspec

from pawl.check.ownership import Contact, Ownership
from pawl.check.watch.state import OpenFinding, WatchState
from pawl.check.watch.tracked_finding import TrackedFinding
from pawl.core.model.dates import iso_date
from pawl.core.model.notification import Notification
from pawl.core.model.plural import counted
from pawl.core.model.text import single_line

DAY = 86_400.0
UNKNOWN_OWNER = "unknown"
_ADDRESS = re.compile(r"[\w.+'-]+@([\w.-]+)", re.ASCII)
"""Matches exactly one email address. A mail server would treat "eve@a.example,lea@b.example" as two
recipients."""


class FindingsNotification(Notification, frozen=True, kw_only=True):
    """A notification about scan findings. It either announces new findings ("new") or summarizes
    the open ones ("digest").

    Attributes:
        new: The findings that have not been sent to this route before.
        open: All open findings for this owner and route.
    """

    new: tuple[TrackedFinding, ...] = ()
    open: tuple[TrackedFinding, ...] = ()
    since: tuple[str, ...] = ()
    target: str = ""
    deadline: str = ""
    days_left: int | None = None

    @property
    def subject(self) -> str:
        count = len(self.new) if self.kind == "new" else len(self.open)
        word = "new finding" if self.kind == "new" else "open finding"
        what = f"{counted(count, word)}"
        to = f" before Kubernetes {self.target}" if self.target else ""
        when = f", due {self.deadline}" if self.deadline else ""
        return f"[pawl] {self.cluster}: {what}{to}{when}"

    @property
    def text(self) -> str:
        out = [f"Cluster {self.cluster}, owner {self.owner}."]
        if self.deadline:
            out.append(self._deadline_text())
        if self.new:
            out += ["", "New:", *(_format_finding(s) for s in self.new)]
        rest = [(s, day) for s, day in zip(self.open, self.since, strict=True) if s not in self.new]
        if rest:
            out += ["", "Still open:", *(f"{_format_finding(s)}\n  since {day}" for s, day in rest)]
        out += [
            "",
            "`pawl check watch` sends each finding once, and repeats open findings in a digest.",
        ]
        return "\n".join(out) + "\n"

    def _deadline_text(self) -> str:
        to = f" to Kubernetes {self.target}" if self.target else ""
        if self.days_left is None or self.days_left < 0:
            return f"The upgrade{to} was planned for {self.deadline}."
        left = "today" if self.days_left == 0 else f"in {counted(self.days_left, 'day')}"
        return f"The upgrade{to} is planned for {self.deadline}, {left}."


def due_notifications(
    state: WatchState,
    ownership: Ownership,
    at: float,
    *,
    cluster: str,
    target: str,
    deadline: str = "",
    digest_days: float = 7.0,
    mail: Mapping[str, tuple[str, ...]] | None = None,
) -> tuple[FindingsNotification, ...]:
    """Return the notifications that are due at time `at`, in seconds since the epoch.

    Args:
        mail: The allowed recipient domains of each email notifier. This prevents an owner
            annotation from sending email to arbitrary addresses.
    """
    by_route: dict[tuple[str, tuple[str, ...], str], list[OpenFinding]] = defaultdict(list)
    for finding in state.open.values():
        owner = finding.finding.owner
        for contact in contacts_for(owner, ownership, mail or {}):
            by_route[contact.notifier, contact.to, owner or UNKNOWN_OWNER].append(finding)
    notifications = []
    for (notifier, to, owner), open_findings in sorted(by_route.items(), key=lambda item: item[0]):
        notification = FindingsNotification(
            id="", kind="new", cluster=cluster, owner=owner, notifier=notifier, to=to,
            target=target, deadline=deadline, days_left=days_left(deadline, at),
        )  # fmt: skip
        new = [o for o in open_findings if notification.route not in o.notified_routes]
        last = state.notified.get((owner, notification.route), 0.0)
        digest = digest_days > 0 and bool(last) and at - last >= digest_days * DAY
        if not new and not digest:
            continue
        ordered = sorted(open_findings, key=lambda o: (o.finding.severity.rank, o.finding.subject))
        notifications.append(
            msgspec.structs.replace(
                notification,
                id=_id(notification, [o.finding.key for o in new], "" if new else iso_date(at)),
                kind="new" if new else "digest",
                new=tuple(o.finding for o in ordered if o in new),
                open=tuple(o.finding for o in ordered),
                since=tuple(iso_date(o.since) for o in ordered),
            )
        )
    return tuple(notifications)


def contacts_for(
    owner: str, ownership: Ownership, mail: Mapping[str, tuple[str, ...]]
) -> tuple[Contact, ...]:
    """Return the notification channels for an owner.

    The owner's entry in the ownership file takes precedence. Otherwise, an owner that is an email
    address in an allowed domain is emailed directly. All other owners use the default contacts.
    """
    if owner in ownership.owners:
        return ownership.owners[owner]
    if address := _ADDRESS.fullmatch(owner):
        for notifier, domains in mail.items():
            if address[1].lower() in domains:
                return (Contact(notifier=notifier, to=(owner,)),)
    return ownership.default


def days_left(deadline: str, at: float) -> int | None:
    """Return the number of days until the deadline (UTC), or None if there is no deadline."""
    if not deadline:
        return None
    return (date.fromisoformat(deadline) - datetime.fromtimestamp(at, UTC).date()).days


def _format_finding(s: TrackedFinding) -> str:
    where = f" (breaks at {s.minor})" if s.minor else ""
    remedy = f"\n  {single_line(s.remedy)}" if s.remedy else ""
    return (
        f"- {s.severity} {s.code}: {single_line(s.subject)}{where}\n  "
        f"{single_line(s.message)}{remedy}"
    )


def _id(notification: FindingsNotification, keys: list[str], day: str) -> str:
    parts = (notification.cluster, notification.owner, notification.route, day, *sorted(keys))
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:32]
