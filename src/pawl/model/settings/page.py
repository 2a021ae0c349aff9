"""The section `page` of fleet.yaml and pawl.yaml: where people see how clusters stand, and who may
do what there."""

from __future__ import annotations

from pawl.model.settings.section import Section

LOOK, APPROVE, OPERATE = "look", "approve", "operate"


class PageConfig(Section, frozen=True, kw_only=True):
    """The page of `pawl serve`. Without `trusted_proxies` it only shows, and only to this machine.

    With them the company's proxy (oauth2-proxy, a gateway) signs people in, and says in headers who
    they are. Those headers count from these addresses alone."""

    listen: str = "127.0.0.1:8484"
    """Address and port."""
    trusted_proxies: tuple[str, ...] = ()
    """Addresses, or networks, of the proxy as this machine sees it."""
    user_header: str = "X-Forwarded-User"
    """In which it names the person."""
    groups_header: str = "X-Forwarded-Groups"
    """In which it names the person's groups, with commas between them."""
    look: tuple[str, ...] = ()
    """Groups that may look; none: everybody who is signed in."""
    approve: tuple[str, ...] = ()
    """Groups that may approve plans and points of no return."""
    operate: tuple[str, ...] = ()
    """Groups that may run, pause, resume and abort."""
    two_people: bool = False
    """Whether a plan is approved by somebody else than who made it."""
    scrapers: tuple[str, ...] = ()
    """Addresses or networks that may read /metrics. Without a proxy, loopback is allowed too."""
    url: str = ""
    """Where people reach the page, for the links in notifications: https://pawl.example.com."""
