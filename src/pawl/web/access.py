"""Who asks for a page, and what they may do.

The company's proxy signs people in and says in headers who they are. Headers are what anybody can
write, so they count from the addresses in `page.trusted_proxies` alone; without a proxy, the web UI
is read-only and available only on loopback.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Mapping

import msgspec
from starlette.datastructures import Headers

from pawl.model.settings.fleet import Wave
from pawl.model.settings.page import APPROVE, LOOK, OPERATE, PageConfig
from pawl.model.text import line

NOBODY = "root"
"""A maker's name that anybody may have had."""


class Forbidden(Exception):
    """Why somebody may not have what they ask for, as a sentence for them."""


class Visitor(msgspec.Struct, frozen=True, kw_only=True):
    """`name` is "" for nobody; `roles` of look, approve and operate."""

    name: str = ""
    roles: frozenset[str] = frozenset({LOOK})
    groups: frozenset[str] = frozenset()

    def may(self, role: str) -> bool:
        return role in self.roles


def visitor(client: str, headers: Headers, page: PageConfig) -> Visitor:
    """Return who asks, by the address of the connection and the headers of a trusted proxy. Raises
    `Forbidden` for who may not even look, and for a header that comes twice: a proxy that adds its
    own has left what the browser wrote."""
    here = _is_loopback(client) and _is_here(headers.get("host", ""))
    if not _among(client, page.trusted_proxies):
        if here and not page.trusted_proxies:
            return Visitor()
        raise Forbidden(
            "Open this page through the authenticating proxy (page.trusted_proxies)."
            if page.trusted_proxies
            else "Without page.trusted_proxies, this page is available only on localhost."
        )
    if _is_loopback(client) and not here and "sec-fetch-site" not in headers:
        # A site that leads its own name here (`_is_here`), through somebody's tunnel, may write any
        # header but this one, which browsers set for https alone.
        raise Forbidden("Open this page by https, through the company's proxy.")
    for header in (page.user_header, page.groups_header):
        if len(headers.getlist(header)) > 1:
            raise Forbidden(
                f"{header} came twice, and perhaps from the browser: let the proxy replace it."
            )
    name = line(_text(headers.get(page.user_header, ""))).strip()
    if not name:
        raise Forbidden(f"The proxy says nobody's name in {page.user_header}: sign in first.")
    said = _text(headers.get(page.groups_header, "")).split(",")
    groups = frozenset(g.strip() for g in said) - {""}
    roles = {role for role in (APPROVE, OPERATE) if groups & set(getattr(page, role))}
    if roles or not page.look or groups & set(page.look):
        return Visitor(name=name, roles=frozenset({LOOK, *roles}), groups=groups)
    raise Forbidden(f"{name} is in none of the groups that may look.")


def _text(header: str) -> str:
    """Return a header as its proxy wrote it: UTF-8, which servers hand on as Latin-1."""
    return header.encode("latin-1", "replace").decode("utf-8", "replace")


class Rights(msgspec.Struct, frozen=True, kw_only=True):
    """What somebody may do with one cluster. `barred` says why they may not approve its plan, ""
    when they may."""

    operate: bool = False
    barred: str = "Nobody is signed in."


def rights(who: Visitor, wave: Wave | None, makers: Collection[str] | None) -> Rights:
    """Return what somebody may do with a cluster of this wave, whose plan these people have made.
    None: nobody is asked, for the team lets everybody approve their own."""
    barred, people = "", None if makers is None else set(map(_person, makers))
    if not who.may(APPROVE):
        barred = f"{who.name or 'Nobody who is signed in'} may not approve here."
    elif wave is not None and wave.approve and not who.groups & set(wave.approve):
        barred = f"Plans of {wave.name} are approved by {', '.join(wave.approve)}."
    elif people is not None and (not people or NOBODY in people):
        barred = (
            "Nobody knows who made this plan, and whoever did may not approve it: make it anew "
            "with `pawl plan --by NAME`, which writes that down."
        )
    elif people is not None and _person(who.name) in people:
        barred = f"{who.name} made this plan; somebody else approves it."
    return Rights(operate=who.may(OPERATE), barred=barred)


def _person(name: str) -> str:
    """Return who it is without the machine or company: lea@laptop and Lea@example.com are one."""
    return name.partition("@")[0].casefold()


def check_origin(headers: Mapping[str, str]) -> None:
    """Raise `Forbidden` unless an order was given on this very page: browsers say in Sec-Fetch-Site
    which site a form was on."""
    if headers.get("sec-fetch-site") != "same-origin":
        raise Forbidden(
            "This order did not come from this page. Open the page itself, by https, and repeat it."
        )


def may_scrape(client: str, headers: Mapping[str, str], page: PageConfig) -> bool:
    """Return whether a client may read /metrics without signing in.

    Loopback is not exempt when there is a proxy: a local proxy forwards remote requests from it.
    """
    return _among(client, page.scrapers) or (
        not page.trusted_proxies and _is_loopback(client) and _is_here(headers.get("host", ""))
    )


def _among(client: str, networks: tuple[str, ...]) -> bool:
    try:
        address = ipaddress.ip_address(client)
    except ValueError:
        return False
    return any(address in ipaddress.ip_network(n) for n in networks)


def _is_loopback(client: str) -> bool:
    return _among(client, ("127.0.0.0/8", "::1/128"))


def _is_here(host: str) -> bool:
    """Return whether the page was asked for by an address or as localhost: another name that leads
    here belongs to a site that wants to read this page in somebody's browser (DNS rebinding)."""
    name = host.rpartition(":")[0] if not host.endswith("]") and ":" in host else host
    return name == "localhost" or _is_loopback(name.strip("[]"))
