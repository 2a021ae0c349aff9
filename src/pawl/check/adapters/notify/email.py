"""Email notifications over SMTP, with STARTTLS (port 587) or implicit TLS (port 465).

Only mail to a relay on localhost that needs no password is sent unencrypted.
"""

import asyncio
import smtplib
from email.message import EmailMessage
from email.utils import format_datetime, localtime
from urllib.parse import unquote, urlsplit

from pawl.check.adapters.notify.secrets import Secret
from pawl.check.ports.notifier import Undeliverable
from pawl.core.kubeconfig.tls import client_context
from pawl.core.model.endpoints import LOOPBACK
from pawl.core.model.errors import ConfigError
from pawl.core.model.notification import Notification
from pawl.core.model.settings.notifiers import NotifierConfig

TIMEOUT_SECONDS = 10.0
"""Timeout for each operation on the SMTP connection."""
DEFAULT_PORTS = {"smtp": 587, "smtps": 465}
"""The mail submission port of each URL scheme (RFC 8314)."""
_URL_FORMAT = (
    "the URL must have the form smtp://[USER:PASSWORD@]HOST[:PORT], or smtps:// for implicit TLS; "
    "percent-encode special characters in the user name and the password"
)


class EmailNotifier:
    """Sends notifications by email through an SMTP server."""

    def __init__(self, config: NotifierConfig, url: Secret) -> None:
        """Create a notifier for a server URL. Raises ConfigError if a setting is invalid."""
        where = f"notifiers: {config.name}"
        if not config.sender:
            raise ConfigError(where, ["sender is missing"])
        try:
            parts = urlsplit(url.reveal())
            port = parts.port
        except ValueError:  # The error text can contain part of the password.
            raise ConfigError(where, [_URL_FORMAT]) from None
        if (
            parts.scheme not in DEFAULT_PORTS
            or not parts.hostname
            or bool(parts.username) != bool(parts.password)
            or any((parts.path.strip("/"), parts.query, parts.fragment))
        ):
            raise ConfigError(where, [_URL_FORMAT])
        self._config, self._scheme = config, parts.scheme
        self._host, self._port = parts.hostname, port or DEFAULT_PORTS[parts.scheme]
        self._user = unquote(parts.username or "")
        self._password = Secret(unquote(parts.password or ""))
        self._context = client_context(ca_file=config.ca)

    @property
    def name(self) -> str:
        return self._config.name

    async def send(self, notification: Notification) -> None:
        if not notification.to:
            raise Undeliverable(f"notifier {self.name} has no address for {notification.owner}")
        # smtplib blocks. If the task is canceled, the thread still exits on its socket timeouts.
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
                if self._scheme == "smtp" and (self._user or self._host not in LOOPBACK):
                    smtp.starttls(context=self._context)
                if self._user:
                    smtp.login(self._user, self._password.reveal())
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
        if self._scheme == "smtps":
            return smtplib.SMTP_SSL(
                self._host, self._port, timeout=TIMEOUT_SECONDS, context=self._context
            )
        return smtplib.SMTP(self._host, self._port, timeout=TIMEOUT_SECONDS)
