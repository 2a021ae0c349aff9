"""Every HTTP client for servers outside the cluster uses the environment's proxy."""

from collections.abc import Awaitable, Callable, Iterator
from types import SimpleNamespace
from typing import Any, cast

import anyio
import httpx2
import pytest

from pawl.check.adapters.notify.factory import NotifierConfig, build_notifiers
from pawl.check.ports.notifier import Undeliverable
from pawl.core.adapters.artifacts.transfer import download_client
from pawl.core.adapters.download_retries import OPTIONAL
from pawl.core.adapters.pages import fetch_page
from pawl.core.adapters.prometheus.http import Http
from pawl.core.kubeconfig.http_clients import http_client
from pawl.core.kubeconfig.proxies import environment_proxy
from pawl.core.model.errors import Unreachable
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.probes import ServiceProbe
from pawl.core.verify.prober.services import ServiceProber
from support.ports import free_port
from support.proxy import refusing_proxy

URL = "https://server.invalid/secret"


async def notify() -> None:
    config = NotifierConfig(name="chat", kind="slack", url_env="CHAT_URL")
    notification = SimpleNamespace(id="1", subject="approval required", text="")
    await build_notifiers([config], agent="pawl")["chat"].send(cast(Any, notification))


async def query_prometheus() -> None:
    config = MetricsConfig(url="https://server.invalid")
    client = Http("Prometheus", config.url, config)
    try:
        await client.request("GET", "/")
    finally:
        await client.aclose()


async def download_artifact() -> None:
    async with download_client() as client:
        await client.get(URL)


async def read_page() -> None:
    fetch_page("https://server.invalid", max_bytes=1, retries=OPTIONAL)


async def probe_service() -> None:
    def fail(request: Any) -> None:
        raise Unreachable(request.error)

    probe, sink = ServiceProbe(name="shop", urls=(URL,)), cast(Any, SimpleNamespace(write=fail))
    await ServiceProber(probe, cast(Any, None), sink, per_second=1, deadline=60)._send_request()


CLIENTS = [notify, query_prometheus, download_artifact, read_page, probe_service]
FAILURES = (Undeliverable, Unreachable, httpx2.ProxyError)


@pytest.fixture
def targets(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """Set a proxy, and return the targets that it receives."""
    with refusing_proxy() as (url, received):
        for name in ("HTTPS_PROXY", "HTTP_PROXY"):
            monkeypatch.setenv(name, url.replace("//", "//user:secret@"))
        monkeypatch.setenv("NO_PROXY", "10.0.0.0/8")
        monkeypatch.setenv("CHAT_URL", URL)
        yield received


@pytest.mark.parametrize("client", CLIENTS)
def test_client_connects_through_the_proxy(
    client: Callable[[], Awaitable[None]], targets: list[str]
) -> None:
    with pytest.raises(FAILURES, match=r"the proxy 127.0.0.1:\d+: 403 .*NO_PROXY") as failure:
        anyio.run(client)
    assert targets == ["server.invalid:443"]
    assert "secret" not in str(failure.value)


@pytest.mark.usefixtures("targets")
@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize(
    "proxy", ["ftp://u:secret@127.0.0.1", "u:secret@127.0.0.1:x", "socks5://u:secret@127.0.0.1:{}"]
)
def test_unusable_proxy_is_named_without_its_password(
    client: Callable[[], Awaitable[None]], proxy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", proxy.format(free_port()))
    with pytest.raises(FAILURES, match="HTTPS_PROXY") as failure:
        anyio.run(client)
    assert "secret" not in str(failure.value)


def test_proxy_is_selected_for_each_request(targets: list[str]) -> None:
    with refusing_proxy() as (loopback, direct), http_client() as client:
        client.get("http://server.invalid/first")
        client.get(f"{loopback}/second")
    assert (targets, direct) == (["http://server.invalid/first"], ["/second"])


@pytest.mark.parametrize(
    ("url", "proxy"),
    [("https://a", "http://secure"), ("http://a", "http://plain"), ("http://b", None)],
)
def test_scheme_selects_the_variable_and_the_default_port(url: str, proxy: str | None) -> None:
    environment = {"HTTPS_PROXY": "secure", "http_proxy": "plain", "NO_PROXY": "b:80"}
    assert environment_proxy(url, environment) == proxy
