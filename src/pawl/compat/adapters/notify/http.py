"""Webhooks: pawl's own JSON, or a text in Slack's format (Mattermost and others take it too).

The URL is the secret. It is sent nowhere but to its host, redirects are not followed, and errors
carry the status or the kind of failure alone. `Idempotency-Key` is the notification's id.
"""

from __future__ import annotations

import ssl
from typing import Any
from urllib.parse import urlsplit

import httpx2
import msgspec

from pawl.adapters.call_log import logged
from pawl.compat.adapters.notify.secrets import Secret
from pawl.compat.ports.notifier import Undeliverable
from pawl.model.endpoints import LOOPBACK
from pawl.model.errors import ConfigError
from pawl.model.notification import Notification

MOST_TEXT = 3_500
"""Slack cuts a message at 4,000 characters (docs.slack.dev, chat.postMessage); pawl cuts it before,
at the end of a line, and says so."""


class WebhookNotifier:
    """Posts a notification as JSON: all of its fields, with `subject` and `text`."""

    def __init__(
        self, name: str, url: Secret, *, timeout: float = 10.0, ca: str = "", agent: str = "pawl"
    ) -> None:
        self._name = name
        parts = urlsplit(url.reveal())
        if parts.scheme != "https" and parts.hostname not in LOOPBACK:
            raise ConfigError(
                f"watch.notifiers: {name}",
                ["its URL is not https; findings name what is weak, so they travel encrypted"],
            )
        self._url = url
        self._timeout = timeout
        self._agent = agent
        self._context = ssl.create_default_context(cafile=ca or None)

    @property
    def name(self) -> str:
        return self._name

    def body(self, notification: Notification) -> Any:
        plain = msgspec.to_builtins(notification)
        return {"schema": 1, **plain, "subject": notification.subject, "text": notification.text}

    async def send(self, notification: Notification) -> None:
        with logged("http", f"POST to notifier {self._name}"):  # its URL is a secret
            await self._post(notification)

    async def _post(self, notification: Notification) -> None:
        content = msgspec.json.encode(self.body(notification))
        headers = {
            "Content-Type": "application/json",
            "User-Agent": self._agent,
            "Idempotency-Key": notification.id,
        }
        try:
            async with (
                httpx2.AsyncClient(
                    verify=self._context,
                    timeout=self._timeout,
                    trust_env=False,
                    follow_redirects=False,
                ) as client,
                client.stream(
                    "POST", self._url.reveal(), content=content, headers=headers
                ) as answer,  # which is not read: only its status counts
            ):
                status = answer.status_code
        except (httpx2.HTTPError, httpx2.InvalidURL, OSError) as error:
            kind = type(error).__name__
            raise Undeliverable(f"notifier {self._name} was not reached ({kind})") from None
        if not 200 <= status < 300:
            raise Undeliverable(f"notifier {self._name} answered HTTP {status}")


class SlackNotifier(WebhookNotifier):
    """Posts `{"text": …}`, with the three characters escaped that Slack's format reserves."""

    def body(self, notification: Notification) -> Any:
        text = f"{notification.subject}\n{notification.text}"
        if len(text) > MOST_TEXT:
            text = text[:MOST_TEXT].rpartition("\n")[0] + "\n… and more."
        escaped = text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
        return {"text": escaped}
