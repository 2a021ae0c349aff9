"""The base class of the messages that notifiers deliver."""

from __future__ import annotations

import msgspec


class Notification(msgspec.Struct, frozen=True, kw_only=True):
    """A message for `owner`, with the email addresses in `to`.

    `id` stays the same on retries, so that a receiver can detect duplicates.
    """

    id: str
    kind: str
    cluster: str
    owner: str
    notifier: str
    to: tuple[str, ...] = ()

    @property
    def route(self) -> str:
        """Return the notifier's name and the recipients."""
        return " ".join((self.notifier, *self.to))

    @property
    def subject(self) -> str:
        """Return a one-line summary."""
        raise NotImplementedError

    @property
    def text(self) -> str:
        """Return the body as plain text."""
        raise NotImplementedError
