"""How pawl's API client and the prober use a kubeconfig."""

from __future__ import annotations

import asyncio
import base64
from pathlib import Path
from typing import Any

import httpx2
import pytest
import yaml

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.credentials import ExecAuth, auth_of
from pawl.core.model.errors import ConfigError
from pawl.core.verify.prober.kubeconfig import current_context, load
from support.pki import Authority

SERVER = "https://198.18.0.9:6443"
PLUGIN = {"apiVersion": "client.authentication.k8s.io/v1", "command": "true", "args": None}


def kubeconfig(
    directory: Path, user: dict[str, Any], cluster: dict[str, Any] | None = None
) -> Path:
    path = directory / "kubeconfig"
    path.write_text(
        yaml.safe_dump(
            {
                "current-context": "admin@shop",
                "contexts": [{"name": "admin@shop", "context": {"cluster": "shop", "user": "me"}}],
                "clusters": [
                    {"name": "other", "cluster": {"server": "https://198.18.0.8:6443"}},
                    {"name": "shop", "cluster": {"server": SERVER, **(cluster or {})}},
                ],
                "users": [{"name": "me", "user": user}],
            }
        )
    )
    return path


def test_current_context_is_used(tmp_path: Path) -> None:
    found = current_context(kubeconfig(tmp_path, {}, {"extensions": [{"name": "empty"}]}))
    assert (found.cluster_name, found.cluster.server) == ("shop", SERVER)


@pytest.mark.parametrize("inline", [True, False])
def test_certificates_can_be_inline_or_in_adjacent_files(tmp_path: Path, inline: bool) -> None:
    certificate, key = Authority(tmp_path).issue("me")

    def named(name: str, path: Path) -> dict[str, str]:
        data = base64.b64encode(path.read_bytes()).decode()
        return {f"{name}-data": data} if inline else {name: path.name}

    user = named("client-certificate", certificate) | named("client-key", key)
    path = kubeconfig(tmp_path, user, named("certificate-authority", tmp_path / "ca.crt"))
    assert len(current_context(path).tls().get_ca_certs()) == 1
    assert load(path, SERVER).headers == {}


def test_mismatched_certificate_and_key_give_a_clear_error(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificate, _ = authority.issue("me")
    _, key = authority.issue("you")
    path = kubeconfig(tmp_path, {"client-certificate": certificate.name, "client-key": key.name})
    with pytest.raises(ConfigError, match="cannot be used as a kubeconfig"):
        current_context(path).tls()


def test_token_file_is_reread(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("first\n")
    path = kubeconfig(tmp_path, {"tokenFile": "token"})
    auth, prober = auth_of(current_context(path)), load(path, SERVER)
    assert auth

    def authorization_header() -> str:
        request = next(auth.auth_flow(httpx2.Request("GET", SERVER)))
        return str(request.headers["Authorization"])

    assert authorization_header() == "Bearer first"
    (tmp_path / "token").write_text("second\n")
    assert authorization_header() == prober.headers["authorization"] == "Bearer second"


def test_exec_plugin_is_run_by_pawl_and_rejected_by_the_prober(tmp_path: Path) -> None:
    path = kubeconfig(tmp_path, {"exec": PLUGIN})
    assert isinstance(auth_of(current_context(path)), ExecAuth)
    with pytest.raises(
        ConfigError, match="exec plugin true, and the prober needs static credentials: use a kube"
    ):
        load(path, SERVER)


def test_relative_exec_plugin_is_resolved_next_to_the_kubeconfig(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression test: the "./" was dropped, so a command of that name in $PATH was run."""
    plugin = tmp_path / "true"
    plugin.write_text("""#!/bin/sh\nprintf '{"status": {"token": "its own"}}'\n""")
    plugin.chmod(0o755)
    path = kubeconfig(tmp_path, {"exec": PLUGIN | {"command": "./true"}})
    monkeypatch.chdir(tmp_path)
    auth = auth_of(current_context(Path(path.name)))
    assert auth is not None

    async def first_request() -> httpx2.Request:
        return await anext(auth.async_auth_flow(httpx2.Request("GET", SERVER)))

    assert asyncio.run(first_request()).headers["authorization"] == "Bearer its own"


def test_unverified_server_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="insecure-skip-tls-verify"):
        current_context(kubeconfig(tmp_path, {}, {"insecure-skip-tls-verify": True}))


@pytest.mark.parametrize(
    ("user", "cluster", "error"),
    [
        ({"token": "t", "as": "admin"}, {}, "impersonates admin .* does not support"),
        ({"token": "t"}, {"proxy-url": "http://198.18.0.7:3128"}, "does not support `proxy-url`"),
    ],
)
def test_prober_reports_unsupported_settings(
    tmp_path: Path, user: dict[str, Any], cluster: dict[str, Any], error: str
) -> None:
    with pytest.raises(ConfigError, match=f"{error}: use a kubeconfig without (it|impersonation)$"):
        load(kubeconfig(tmp_path, user, cluster), SERVER)


@pytest.mark.parametrize(
    ("user", "cluster", "error"),
    [
        ({"exec": PLUGIN | {"interactiveMode": "Always"}}, {}, "requires a terminal"),
        ({"token": "t", "as-groups": ["ops"]}, {}, "without a user name in `as`"),
        ({"token": "t"}, {"proxy-url": "socks5://me:secret@198.18.0.7:1080"}, "only HTTP proxies"),
        ({"token": "t"}, {"proxy-url": "198.18.0.7:3128"}, "must start with http:// or"),
        (
            {"token": "t"},
            {"proxy-url": "http://198.18.0.7:312B"},
            "is not a valid URL: Invalid port",
        ),
        ({"token": "t"}, {"server": "https://198.18.0.9:644B"}, "is not a valid URL: Invalid port"),
    ],
)
def test_unsupported_settings_are_rejected(
    tmp_path: Path, user: dict[str, Any], cluster: dict[str, Any], error: str
) -> None:
    with pytest.raises(ConfigError, match=error) as refused:
        KubeClient(kubeconfig(tmp_path, user, cluster), "", 1.0)
    assert "secret" not in str(refused.value)
