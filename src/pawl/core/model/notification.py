"""The base class of the messages that notifiers deliver."""

import msgspec


class Notification(msgspec.Struct, frozen=True, kw_only=True):
    """A notification for the person or team named in `owner`. `to` holds the recipients' email
    addresses.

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
        """Return the notification's destination as text: the name of the notification channel,
        followed by the recipients."""
        return " ".join((self.notifier, *self.to))

    @property
    def subject(self) -> str:
        """Return a one-line summary of the notification."""
        raise NotImplementedError

    @property
    def text(self) -> str:
        """Return the body of the notification as plain text."""
        raise NotImplementedError
