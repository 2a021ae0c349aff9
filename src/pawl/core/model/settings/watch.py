"""The `watch` section of pawl.yaml: periodic checks by `pawl check watch`, and notifications."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from pawl.core.model.settings.section import Duration, LocalFile, LocalPath, Port, Section


class NotifierConfig(Section, frozen=True, kw_only=True):
    """A notification channel. The webhook URL or SMTP password is never stored in pawl.yaml; it is
    read from a file (mode 0600) or an environment variable.

    `webhook` posts JSON, `slack` posts a message in Slack's format, and `email` sends mail over
    SMTP.
    """

    name: str
    """Name by which the ownership file refers to this notifier."""
    kind: Literal["webhook", "slack", "email"]
    """Type of the notifier: `webhook`, `slack` or `email`."""
    url_file: LocalPath = ""
    """File that contains the webhook URL."""
    url_env: str = ""
    """Environment variable that contains the webhook URL, as an alternative to `url_file`."""
    server: str = ""
    """Host name of the SMTP server."""
    port: Port = 587
    """Port of the SMTP server."""
    tls: Literal["starttls", "implicit", "none"] = "starttls"
    """TLS mode of the SMTP connection. `none` is allowed only for a server on localhost."""
    ca: LocalPath = ""
    """Path to the server's CA certificates (PEM). Defaults to the system trust store."""
    user: str = ""
    """User name for SMTP authentication."""
    password_file: LocalPath = ""
    """File that contains the SMTP password."""
    password_env: str = ""
    """Environment variable that contains the SMTP password, as an alternative to
    `password_file`."""
    sender: str = ""
    """From address of notification emails."""
    domains: tuple[str, ...] = ()
    """Email domains. An owner whose name is an email address in one of these domains is notified
    even without an entry in the ownership file."""


class RunSubscriberConfig(Section, frozen=True, kw_only=True):
    """A recipient of notifications about runs."""

    notifier: str
    """Name of a notifier in `watch.notifiers`."""
    to: tuple[str, ...] = ()
    """Recipient addresses, for an email notifier."""


class WatchConfig(Section, frozen=True, kw_only=True):
    """The target version, check interval and notifications of `pawl check watch`."""

    to: str = ""
    """Target Kubernetes minor version. Defaults to the next minor version."""
    deadline: str = ""
    """Date of the planned upgrade, such as 2027-01-31."""
    interval: Annotated[Duration, Meta(ge=60)] = 21_600.0
    """Time between scans of the cluster."""
    owners: LocalFile = ""
    """Path to the ownership file. See docs/how-to/inventory.md for its format."""
    digest_days: Annotated[float, Meta(ge=0)] = 7.0
    """Days after an owner's last notification until pawl sends a digest of all open findings. 0
    disables digests."""
    listen: str = "127.0.0.1:9464"
    """Address and port on which `pawl check watch` serves Prometheus metrics. An empty value
    disables the metrics endpoint."""
    notifiers: tuple[NotifierConfig, ...] = ()
    """Notification channels."""
    runs: tuple[RunSubscriberConfig, ...] = ()
    """Recipients to notify when a run needs approval, pauses, fails or completes."""
