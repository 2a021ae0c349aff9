"""Authentication and authorization for the web UI.

An authenticating reverse proxy signs users in and passes their identity in HTTP headers. Because
any client can set headers, pawl trusts them only from the addresses in `web_ui.trusted_proxies`.
Without a proxy, the web UI is read-only and available only on loopback.
"""

import ipaddress
from collections.abc import Collection, Mapping

import msgspec
from starlette.datastructures import Headers

from pawl.core.model.settings.web_ui import APPROVE, OPERATE, VIEW, WebUiConfig
from pawl.core.model.text import single_line

SHARED_ACCOUNT = "root"
"""The name of an account that several people share, and that therefore does not identify the author
of an upgrade plan."""


class Forbidden(Exception):
    """The user is not authorized. The message is shown to the user."""


class WebUser(msgspec.Struct, frozen=True, kw_only=True):
    """A user of the web UI. `name` is "" for an anonymous user; `roles` can contain "view",
    "approve" and "operate"."""

    name: str = ""
    roles: frozenset[str] = frozenset({VIEW})

    def has_role(self, role: str) -> bool:
        return role in self.roles


def authenticate(client: str, headers: Headers, web_ui: WebUiConfig) -> WebUser:
    """Identify the user from the client address and the headers of a trusted proxy.

    Raises:
        Forbidden: The user has no read access, or an identity header occurs twice. A duplicate
            means that the proxy appended its header instead of replacing the browser's.
    """
    is_local = _is_loopback(client) and _is_local_host_header(headers.get("host", ""))
    if not _in_networks(client, web_ui.trusted_proxies):
        if is_local and not web_ui.trusted_proxies:
            return WebUser()
        raise Forbidden(
            "Open this page through the authenticating proxy (web_ui.trusted_proxies)."
            if web_ui.trusted_proxies
            else "Without web_ui.trusted_proxies, this page is available only on localhost."
        )
    if _is_loopback(client) and not is_local and "sec-fetch-site" not in headers:
        # A DNS rebinding attack through an SSH tunnel (see `_is_local_host_header`) can forge any
        # header except this one, which browsers send only over HTTPS.
        raise Forbidden("Open this page over HTTPS, through the authenticating proxy.")
    for header in (web_ui.user_header, web_ui.groups_header):
        if len(headers.getlist(header)) > 1:
            raise Forbidden(
                f"The request has more than one {header} header. Configure the proxy to replace it."
            )
    name = single_line(_decode_header(headers.get(web_ui.user_header, ""))).strip()
    if not name:
        raise Forbidden(f"The proxy sent no user name in {web_ui.user_header}. Sign in first.")
    group_names = _decode_header(headers.get(web_ui.groups_header, "")).split(",")
    groups = frozenset(g.strip() for g in group_names) - {""}
    roles = {role for role in (APPROVE, OPERATE) if groups & set(getattr(web_ui, role))}
    if roles or not web_ui.view or groups & set(web_ui.view):
        return WebUser(name=name, roles=frozenset({VIEW, *roles}))
    raise Forbidden(f"{name} is not in any group that has read access.")


def _decode_header(header: str) -> str:
    """Decode a header value as UTF-8. The proxy sends UTF-8, but the web server decodes it as
    Latin-1."""
    return header.encode("latin-1", "replace").decode("utf-8", "replace")


class Permissions(msgspec.Struct, frozen=True, kw_only=True):
    """A user's permissions on one cluster. `approval_blocker` is the reason why the user cannot
    approve the cluster's plan, or None if approval is allowed."""

    operate: bool = False
    approval_blocker: str | None = "You are not signed in."


def permissions_for(user: WebUser, authors: Collection[str] | None) -> Permissions:
    """Return a user's permissions on a cluster.

    Args:
        user: The user.
        authors: The authors of the plan, who cannot approve it. None allows self-approval.
    """
    approval_blocker = None
    author_names = None if authors is None else set(map(_normalize_user, authors))
    if not user.has_role(APPROVE):
        approval_blocker = (
            f"{user.name} does not have permission to approve plans."
            if user.name
            else "Sign in to approve this plan."
        )
    elif author_names is not None and (not author_names or SHARED_ACCOUNT in author_names):
        approval_blocker = (
            "The author of this plan is unknown, and authors cannot approve their own plans. "
            "Create the plan again with `pawl plan --by NAME` to record its author."
        )
    elif author_names is not None and _normalize_user(user.name) in author_names:
        approval_blocker = f"{user.name} created this plan, so another user must approve it."
    return Permissions(operate=user.has_role(OPERATE), approval_blocker=approval_blocker)


def _normalize_user(name: str) -> str:
    """Return a user name in lowercase and without its domain, so that lea@laptop matches
    Lea@example.com."""
    return name.partition("@")[0].casefold()


def check_origin(headers: Mapping[str, str]) -> None:
    """Protect against CSRF: raise `Forbidden` unless the Sec-Fetch-Site header shows a same-origin
    request."""
    if headers.get("sec-fetch-site") != "same-origin":
        raise Forbidden(
            "This request did not come from the web UI. Open the web UI over HTTPS and try again."
        )


def may_scrape(client: str, headers: Mapping[str, str], web_ui: WebUiConfig) -> bool:
    """Return whether a client may read /metrics without signing in.

    Loopback is not exempt when there is a proxy: a local proxy forwards remote requests from it.
    """
    return _in_networks(client, web_ui.scrapers) or (
        not web_ui.trusted_proxies
        and _is_loopback(client)
        and _is_local_host_header(headers.get("host", ""))
    )


def _in_networks(client: str, networks: tuple[str, ...]) -> bool:
    try:
        address = ipaddress.ip_address(client)
    except ValueError:
        return False
    return any(address in ipaddress.ip_network(n) for n in networks)


def _is_loopback(client: str) -> bool:
    return _in_networks(client, ("127.0.0.0/8", "::1/128"))


def _is_local_host_header(host: str) -> bool:
    """Return whether the Host header is localhost or a loopback address.

    Any other name that resolves to loopback indicates a DNS rebinding attack.
    """
    name = host.rpartition(":")[0] if not host.endswith("]") and ":" in host else host
    return name == "localhost" or _is_loopback(name.strip("[]"))
