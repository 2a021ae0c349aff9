"""Email notifications over SMTP, with STARTTLS (port 587) or implicit TLS (port 465).

Passwords and findings are only sent unencrypted to a mail server on localhost.
"""

from __future__ import annotations

import asyncio
import smtplib
from email.message import EmailMessage
from email.utils import format_datetime, localtime

from pawl.check.adapters.notify.secrets import Secret
from pawl.check.ports.notifier import Undeliverable
from pawl.core.kubeconfig.tls import client_context
from pawl.core.model.endpoints import LOOPBACK
from pawl.core.model.errors import ConfigError
from pawl.core.model.notification import Notification
from pawl.core.model.settings.watch import NotifierConfig

TIMEOUT_SECONDS = 10.0
"""Timeout for each operation on the SMTP connection."""


class EmailNotifier:
    """Sends notifications by email through an SMTP server."""

    def __init__(self, config: NotifierConfig, password: Secret | None) -> None:
        if config.tls == "none" and config.server not in LOOPBACK:
            raise ConfigError(
                f"watch.notifiers: {config.name}",
                ["tls: none is only allowed for a server on localhost; use starttls or implicit"],
            )
        self._config, self._password = config, password
        self._context = client_context(ca_file=config.ca)

    @property
    def name(self) -> str:
        return self._config.name

    async def send(self, notification: Notification) -> None:
        if not notification.to:
            raise Undeliverable(f"notifier {self.name} has no address for {notification.owner}")
        # smtplib blocks. If the watch is stopped, the thread still exits on its socket timeouts.
        await asyncio.to_thread(self._send, self.message(notification))

    def message(self, notification: Notification) -> EmailMessage:
        """Build the email for a notification.

        Raises:
            Undeliverable: An address or the subject is not a valid header value.
        """
        message = EmailMessage()
        try:
            message["From"] = self._config.sender
            message["To"] = ", ".join(notification.to)
            message["Subject"] = notification.subject
            message["Date"] = format_datetime(localtime())
            message["Message-ID"] = f"<{notification.id}@pawl.invalid>"
            message["Auto-Submitted"] = "auto-generated"
            message["X-Pawl-Notification"] = notification.kind
        except ValueError as error:
            raise Undeliverable(
                f"notifier {self.name} cannot send to {', '.join(notification.to)!r}: {error}"
            ) from None
        message.set_content(notification.text)
        return message

    def _send(self, message: EmailMessage) -> None:
        try:
            with self._connect() as smtp:
                if self._config.tls == "starttls":
                    smtp.starttls(context=self._context)
                if self._config.user and self._password:
                    smtp.login(self._config.user, self._password.reveal())
                refused = smtp.send_message(message)
        except smtplib.SMTPRecipientsRefused as error:
            codes = {code for code, _ in error.recipients.values()}
            raise Undeliverable(
                f"notifier {self.name}: the SMTP server rejected all recipients ({codes})"
            ) from None
        except smtplib.SMTPResponseException as error:
            # Omit the server's response text, because after AUTH it may echo the credentials.
            raise Undeliverable(
                f"notifier {self.name}: the SMTP server returned {error.smtp_code}"
            ) from None
        except (smtplib.SMTPException, OSError, ValueError) as error:
            kind = type(error).__name__
            raise Undeliverable(f"notifier {self.name} is unreachable ({kind})") from None
        if refused:
            raise Undeliverable(
                f"notifier {self.name}: the SMTP server rejected {', '.join(refused)}"
            )

    def _connect(self) -> smtplib.SMTP:
        config = self._config
        if config.tls == "implicit":
            return smtplib.SMTP_SSL(
                config.server, config.port, timeout=TIMEOUT_SECONDS, context=self._context
            )
        return smtplib.SMTP(config.server, config.port, timeout=TIMEOUT_SECONDS)
