"""The `web_ui` section of pawl.yaml: the web UI and its access control."""

from pawl.core.model.settings.section import Section

VIEW, APPROVE, OPERATE = "view", "approve", "operate"


class WebUiConfig(Section, frozen=True, kw_only=True):
    """The web UI of `pawl serve`. Without `trusted_proxies`, the web UI is read-only and accepts
    only local connections.

    With `trusted_proxies`, your authenticating proxy (such as oauth2-proxy or a gateway) signs
    users in and passes their identity in HTTP headers. pawl trusts these headers only from the
    listed addresses.
    """

    listen: str = "127.0.0.1:8484"
    """Address and port on which the web UI listens."""
    trusted_proxies: tuple[str, ...] = ()
    """Source IP addresses or networks of the authenticating proxy."""
    user_header: str = "X-Forwarded-User"
    """HTTP header in which the proxy passes the user name."""
    groups_header: str = "X-Forwarded-Groups"
    """HTTP header in which the proxy passes the user's groups, separated by commas."""
    view: tuple[str, ...] = ()
    """Groups that may view the web UI. If the list is empty, every signed-in user has read
    access."""
    approve: tuple[str, ...] = ()
    """Groups that may approve plans and their steps."""
    operate: tuple[str, ...] = ()
    """Groups that may start, pause, resume and abort runs."""
    require_second_approver: bool = False
    """Require that a plan is approved by someone other than its author."""
    scrapers: tuple[str, ...] = ()
    """Addresses or networks that may read /metrics. Without a proxy, loopback is allowed too."""
    url: str = ""
    """External URL of the web UI, used for links in notifications, such as
    https://pawl.example.com."""
