"""The web UI displays text from clusters without letting a browser interpret it."""

import re
import time
from html.parser import HTMLParser
from pathlib import Path

import anyio
import pytest
from msgspec.structs import replace
from starlette.datastructures import Headers

from pawl.core.model.events import RunStarted
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.settings.web_ui import WebUiConfig
from pawl.web.access import Forbidden, authenticate
from support.hostile_input import TEXTS
from support.sites import RecordingLauncher, Site, signed_in_client

STEERS = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


class ParsedPage(HTMLParser):
    """The elements and text of an HTML page."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.text = ""
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))

    def handle_data(self, data: str) -> None:
        self.text += data


@pytest.mark.parametrize("text", TEXTS.values(), ids=TEXTS)
def test_cluster_text_is_escaped_on_every_page(tmp_path: Path, text: str) -> None:
    """The text appears in a wait reason, in a plan finding and as the operator's name."""
    site = Site(tmp_path, "shop")
    # The journal's JSON cannot hold lone surrogates.
    value = text.encode("utf-8", "replace").decode()
    found = Finding(code="C1", severity=Severity.WARNING, subject=value, message=value, remedy="")
    site.plan = replace(site.plan, findings=(found,)).with_digest()
    site.planned().approved()
    site.journal.append(
        RunStarted(at=time.time(), run=site.run, plan=site.plan.digest, operator=value)
    )
    site.with_wait_reason(value)

    async def run() -> None:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            for path in ("/", "/cluster/shop", f"/cluster/shop/plan/{site.plan.digest}"):
                response = await client.get(path)
                assert response.status_code == 200
                assert "script-src 'self'" in response.headers["content-security-policy"]
                page = ParsedPage(response.text)
                for tag, attributes in page.tags:
                    assert tag not in ("img", "iframe", "object", "style")
                    assert not [a for a in attributes if a.startswith("on")]
                    if tag == "script":
                        assert (attributes["src"] or "").startswith("/static/")
                    assert (attributes.get("href") or "/").startswith("/")
                assert not re.search(
                    "[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]", page.text
                )

    anyio.run(run)


def test_markup_in_a_name_is_escaped(tmp_path: Path) -> None:
    """A cluster with an unreadable file is named after its directory."""
    name = "<img onerror=alert(1)>&'\"%2f"
    Site(tmp_path, "valid")
    (tmp_path / name).mkdir()
    (tmp_path / name / "pawl.yaml").write_text("cluster: [")

    async def run() -> None:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            page = ParsedPage((await client.get("/?only=attention")).text)
            assert "img" not in {tag for tag, _ in page.tags}
            assert page.text.count(name) == 2, "once each as the cluster and the path"
            [link] = {a["href"] for _, a in page.tags if "/cluster/" in (a.get("href") or "")}
            response = await client.get(link or "")
            assert (response.status_code, "is not YAML" in response.text) == (409, True)

    anyio.run(run)


def test_dns_rebinding_through_an_ssh_tunnel_is_not_trusted_as_the_proxy() -> None:
    """The proxy runs on the same host, and a user has `ssh -L 8484:127.0.0.1:8484` open."""
    page = WebUiConfig(trusted_proxies=("127.0.0.1",))
    value = {"x-forwarded-user": "lea", "host": "evil.example:8484"}
    with pytest.raises(Forbidden):
        authenticate("127.0.0.1", Headers(value), page)
    by_https = {**value, "host": "pawl.example.com", "sec-fetch-site": "none"}
    assert authenticate("127.0.0.1", Headers(by_https), page).name == "lea"
    assert (
        authenticate("127.0.0.1", Headers({**value, "host": "127.0.0.1:8484"}), page).name == "lea"
    )
