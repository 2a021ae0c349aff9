"""Only the client address and a trusted proxy's headers determine who can view, approve and run."""

import pytest
from starlette.datastructures import Headers

from pawl.core.model.settings.web_ui import WebUiConfig
from pawl.web import access
from pawl.web.access import Forbidden, WebUser, check_origin, permissions_for

PAGE = WebUiConfig(
    trusted_proxies=("10.0.0.0/28",), approve=("leads",), operate=("ops", "leads"), view=("staff",)
)


def visitor(client: str, headers: dict[str, str], page: WebUiConfig) -> WebUser:
    return access.authenticate(client, Headers(headers), page)


def signed(name: str = "lea", groups: str = "staff") -> dict[str, str]:
    return {"x-forwarded-user": name, "x-forwarded-groups": groups, "host": "pawl.example"}


@pytest.mark.parametrize(
    ("groups", "roles"),
    [
        ("staff", {"view"}),
        ("ops", {"view", "operate"}),
        ("staff, leads", {"view", "approve", "operate"}),
    ],
)
def test_groups_grant_roles(groups: str, roles: set[str]) -> None:
    who = visitor("10.0.0.5", signed(groups=groups), PAGE)
    assert (who.name, who.roles) == ("lea", roles)


@pytest.mark.parametrize(
    ("client", "headers"),
    [
        ("10.0.0.99", signed(groups="leads")),  # Not the proxy, so its headers are ignored.
        ("10.0.0.5", signed(groups="guests")),
        ("10.0.0.5", signed(name="")),
        ("10.0.0.5", {}),
        ("", signed(groups="leads")),
        ("testclient", signed(groups="leads")),
        ("127.0.0.1", {"host": "evil.example"}),  # DNS rebinding.
        ("127.0.0.1", {"host": "evil.example:8484"}),
        ("127.0.0.1", {"host": "127.0.0.1.evil.example"}),
        ("127.0.0.1", {}),
    ],
)
def test_unauthorized_clients_cannot_view(client: str, headers: dict[str, str]) -> None:
    with pytest.raises(Forbidden):
        visitor(client, headers, PAGE)


@pytest.mark.parametrize("header", [b"X-Forwarded-User", b"x-forwarded-groups"])
def test_duplicate_identity_header_is_rejected(header: bytes) -> None:
    """The proxy appended its header after one that the browser sent."""
    sent = [(header, b"leads"), *((k.encode(), v.encode()) for k, v in signed().items())]
    with pytest.raises(Forbidden, match="Configure the proxy to replace it"):
        access.authenticate("10.0.0.5", Headers(raw=[(k.lower(), v) for k, v in sent]), PAGE)


@pytest.mark.parametrize("host", ["127.0.0.1:8484", "localhost:8484", "[::1]:8484", "localhost"])
def test_loopback_client_is_read_only(host: str) -> None:
    """The identity headers of a loopback client are ignored."""
    who = visitor("127.0.0.1", signed(groups="leads") | {"host": host}, WebUiConfig())
    assert (who.name, who.roles) == ("", {"view"})


@pytest.mark.parametrize("host", ["evil.example", "127.0.0.1.evil.example", ""])
def test_dns_rebinding_is_rejected_without_a_proxy(host: str) -> None:
    with pytest.raises(Forbidden):
        visitor("127.0.0.1", {"host": host}, WebUiConfig())


def test_loopback_is_not_exempt_when_there_is_a_proxy() -> None:
    local = {"host": "localhost"}
    with pytest.raises(Forbidden, match="through the authenticating proxy"):
        visitor("127.0.0.1", local, PAGE)
    assert access.may_scrape("127.0.0.1", local, WebUiConfig())
    assert not access.may_scrape("127.0.0.1", local, WebUiConfig(trusted_proxies=("127.0.0.1",)))


@pytest.mark.parametrize("site", ["cross-site", "same-site", "none", None])
def test_cross_origin_request_is_rejected(site: str | None) -> None:
    check_origin({"sec-fetch-site": "same-origin"})
    with pytest.raises(Forbidden, match="did not come from the web UI"):
        check_origin({"sec-fetch-site": site} if site else {})


@pytest.mark.parametrize(
    ("groups", "makers", "barred"),
    [
        ("leads", None, ""),
        ("ops", None, "lea does not have permission to approve"),
        ("leads", ["ana@laptop"], ""),
        ("leads", ["Lea@laptop", "ana"], "lea created this plan"),
        ("leads", [], "The author of this plan is unknown"),
        ("leads", ["root@runner"], "The author of this plan is unknown"),
    ],
)
def test_approval_requires_the_role_and_a_different_known_author(
    groups: str, makers: list[str] | None, barred: str
) -> None:
    found = permissions_for(visitor("10.0.0.5", signed(groups=groups), PAGE), makers)
    assert found.operate
    assert barred in (found.approval_blocker or "")
    assert bool(found.approval_blocker) == bool(barred)


def test_non_ascii_name_matches_the_plan_author() -> None:
    """Otherwise the author of a plan could also approve it."""
    sent = signed("josé@example.com".encode().decode("latin-1"), "leads")
    who = visitor("10.0.0.5", sent, PAGE)
    assert who.name == "josé@example.com"
    assert permissions_for(who, ["José@laptop"]).approval_blocker
