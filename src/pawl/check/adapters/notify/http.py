"""Webhook notifiers that post pawl's JSON format or Slack's format, which Mattermost also accepts.

The webhook URL is a secret, so redirects are not followed and errors only include the HTTP status,
the exception type or the proxy's error. The `Idempotency-Key` header carries the notification ID.
"""

from typing import Any
from urllib.parse import urlsplit

import httpx2
import msgspec

from pawl.check.adapters.notify.secrets import Secret
from pawl.check.ports.notifier import Undeliverable
from pawl.core.adapters.call_log import logged
from pawl.core.kubeconfig.http_clients import async_http_client
from pawl.core.kubeconfig.tls import client_context
from pawl.core.model.endpoints import LOOPBACK
from pawl.core.model.errors import ConfigError
from pawl.core.model.notification import Notification

MAX_SLACK_CHARACTERS = 3_500
"""Slack truncates messages at 4,000 characters (docs.slack.dev, chat.postMessage). pawl truncates
earlier, at a line break, and marks the message as truncated."""


class WebhookNotifier:
    """Posts a notification to a webhook as JSON, with all its fields plus `subject` and `text`."""

    def __init__(
        self, name: str, url: Secret, *, timeout: float = 10.0, ca: str = "", agent: str = "pawl"
    ) -> None:
        self._name = name
        parts = urlsplit(url.reveal())
        if parts.scheme != "https" and parts.hostname not in LOOPBACK:
            raise ConfigError(
                f"notifiers: {name}",
                ["the webhook URL must use https, because findings reveal cluster weaknesses"],
            )
        self._url = url
        self._timeout = timeout
        self._agent = agent
        self._context = client_context(ca_file=ca)

    @property
    def name(self) -> str:
        return self._name

    def body(self, notification: Notification) -> Any:
        """Return the JSON payload for a notification."""
        fields = msgspec.to_builtins(notification)
        return {"schema": 1, **fields, "subject": notification.subject, "text": notification.text}

    async def send(self, notification: Notification) -> None:
        with logged("http", f"POST to notifier {self._name}"):  # the URL is a secret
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
                async_http_client(
                    self._context, timeout=self._timeout, follow_redirects=False
                ) as client,
                client.stream(
                    "POST", self._url.reveal(), content=content, headers=headers
                ) as response,  # only the status is used; the body is not read
            ):
                status = response.status_code
        except (httpx2.HTTPError, httpx2.InvalidURL, OSError) as error:
            kind = error if isinstance(error, httpx2.ProxyError) else type(error).__name__
            raise Undeliverable(f"notifier {self._name} is unreachable ({kind})") from None
        if not 200 <= status < 300:
            raise Undeliverable(f"notifier {self._name} returned HTTP {status}")


class SlackNotifier(WebhookNotifier):
    """Posts a notification as a Slack message, escaping the reserved characters &, < and >."""

    def body(self, notification: Notification) -> Any:
        text = f"{notification.subject}\n{notification.text}"
        if len(text) > MAX_SLACK_CHARACTERS:
            text = text[:MAX_SLACK_CHARACTERS].rpartition("\n")[0] + "\n… and more."
        escaped = text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
        return {"text": escaped}
