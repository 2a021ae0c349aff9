"""The `notifiers` section of pawl.yaml: channels for notifications about findings and runs."""

from typing import Literal

from pawl.core.model.settings.section import LocalPath, Section


class NotifierConfig(Section, frozen=True, kw_only=True):
    """A notification channel. Its URL is a secret, so pawl reads it from a file (mode 0600) or an
    environment variable. See docs/how-to/notifications.md.

    `webhook` posts JSON, `slack` posts a message in Slack's format, and `email` sends mail over
    SMTP.
    """

    name: str
    """Name by which the ownership file refers to this notifier."""
    kind: Literal["webhook", "slack", "email"]
    """Type of the notifier: `webhook`, `slack` or `email`."""
    url_file: LocalPath = ""
    """File that contains the URL of the webhook or the mail server, such as
    `smtp://user:password@mail.example.com:587`."""
    url_env: str = ""
    """Environment variable that contains the URL, as an alternative to `url_file`."""
    ca: LocalPath = ""
    """Path to the server's CA certificates (PEM). Defaults to the system trust store."""
    sender: str = ""
    """From address of notification emails."""
    domains: tuple[str, ...] = ()
    """Email domains. An owner whose name is an email address in one of these domains is notified
    even without an entry in the ownership file."""
    runs: bool = False
    """Whether to send a notification when a run needs approval, pauses, fails or completes."""
    to: tuple[str, ...] = ()
    """Email addresses that receive the notifications about runs."""
