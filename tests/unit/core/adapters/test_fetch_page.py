"""Fetching public pages requires TLS, also after redirects, and enforces a size limit."""

from collections.abc import Iterator

import pytest

from pawl.core.adapters.pages import fetch_page, is_secure_url
from pawl.core.model.errors import Unreachable
from support.fake_releases import QuietHandler, serving


class PageHandler(QuietHandler):
    def do_GET(self) -> None:
        where = {"/away": "http://mirror.example/x", "/round": "/round"}.get(self.path)
        self.send_response(302 if where else 404 if self.path == "/none" else 200)
        if where:
            self.send_header("location", where)
        self.end_headers()
        if not where:
            self.wfile.write(b"x" * 100)


@pytest.fixture
def place() -> Iterator[str]:
    with serving(PageHandler) as address:
        yield address


def test_page_is_read_completely_or_not_at_all(place: str) -> None:
    assert fetch_page(f"{place}/there", max_bytes=100) == b"x" * 100
    assert fetch_page(f"{place}/none", max_bytes=100) is None
    for path, most, why in (("there", 99, "more than 99"), ("away", 99, "modified in transit"),
                            ("round", 99, "could not be read")):  # fmt: skip
        with pytest.raises(Unreachable, match=why):
            fetch_page(f"{place}/{path}", max_bytes=most)


@pytest.mark.parametrize(
    "url", ["http://mirror.example/", "ftp://127.0.0.1/", "http://127.0.0.1.example/"]
)
def test_only_tls_and_loopback_urls_are_trusted(url: str) -> None:
    assert not is_secure_url(url)
    assert is_secure_url("https://mirror.example")
    assert is_secure_url("http://[::1]:80/")
