"""The interface for sending notifications to owners."""

from typing import Protocol

from pawl.core.model.errors import PawlError
from pawl.core.model.notification import Notification


class Undeliverable(PawlError):
    """A notification could not be delivered.

    The message names the notifier, but never includes its password or webhook URL, which are
    secrets.
    """


class Notifier(Protocol):
    """Sends notifications through one channel. `name` is the notifier's name in pawl.yaml.

    After a crash, a notification can be delivered twice, always with the same `id`.
    """

    @property
    def name(self) -> str: ...

    async def send(self, notification: Notification) -> None:
        """Deliver a notification. Raises `Undeliverable` unless the receiver accepts it."""
        ...
