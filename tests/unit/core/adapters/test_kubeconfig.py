"""How pawl's API client and the prober use a kubeconfig."""

import asyncio
import base64
import os
from pathlib import Path
from typing import Any

import pytest
import yaml

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.credential import Credential, CredentialsUnavailable
from pawl.core.kubeconfig.login import Login
from pawl.core.kubeconfig.proxies import environment_proxy
from pawl.core.model.errors import ConfigError
from support.pki import Authority

SERVER = "https://198.18.0.9:6443"
PLUGIN = {"apiVersion": "client.authentication.k8s.io/v1", "command": "true", "args": None}
PRINT_TOKEN = """printf '{"status": {"token": "%s"}}' "$n" """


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


def authorization(login: Login) -> str:
    return asyncio.run(login.credential()).authorization


def shell_plugin(directory: Path, script: str, **settings: str) -> Login:
    """Return a login whose plugin runs `script`, with the number of the call in $n."""
    count = f"cd {directory}; echo >>calls; n=$(grep -c '' calls)"
    plugin = PLUGIN | {"command": "sh", "args": ["-c", f"{count}; {script}"], **settings}
    return Login(current_context(kubeconfig(directory, {"exec": plugin})))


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
    assert authorization(Login(current_context(path))) == ""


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
    login = Login(current_context(path))
    assert authorization(login) == "Bearer first"
    (tmp_path / "token").write_text("second\n")
    assert authorization(login) == "Bearer second"


@pytest.mark.anyio
async def test_login_prompt_is_shown_once_and_outlives_a_canceled_request(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    prompt = "Open https://idp.example/device?code=WXYZ"
    wait = "until [ -e done ]; do sleep 0.05; done"
    login = shell_plugin(tmp_path, f"printf '{prompt}' >&2; {wait}; {PRINT_TOKEN}")
    first, second = (asyncio.create_task(login.credential()) for _ in range(2))
    async with asyncio.timeout(60):
        while not (shown := capsys.readouterr().err):
            await asyncio.sleep(0.05)
    first.cancel()
    (tmp_path / "done").touch()
    assert (shown, (await second).authorization) == (prompt, "Bearer 1")


@pytest.mark.anyio
async def test_rejected_credential_is_renewed_once(tmp_path: Path) -> None:
    login = shell_plugin(tmp_path, PRINT_TOKEN)
    assert login.reject(await login.credential())
    assert not login.reject(await login.credential())
    assert (await login.credential()).authorization == "Bearer 2"


def test_expired_credential_is_renewed(tmp_path: Path) -> None:
    context = shell_plugin(tmp_path, PRINT_TOKEN).context
    assert authorization(Login(context, Credential("Bearer 0", expires=1e12))) == "Bearer 0"
    assert authorization(Login(context, Credential("Bearer 0", expires=1.0))) == "Bearer 1"


@pytest.mark.anyio
async def test_failed_login_is_one_error_for_all_servers_and_requests(tmp_path: Path) -> None:
    client = KubeClient(shell_plugin(tmp_path, "exit $n"), "", 1.0, lambda: ["https://other"])
    for _ in range(2):
        with pytest.raises(CredentialsUnavailable) as failed:
            await client.raw("/version")
        assert str(failed.value).count("status 1") == 1


def test_interactive_plugin_reads_from_the_terminal(tmp_path: Path) -> None:
    login = shell_plugin(tmp_path, f"read n; {PRINT_TOKEN}", interactiveMode="Always")
    with pytest.raises(CredentialsUnavailable, match="requires a terminal"):
        authorization(login)
    (keyboard, terminal), stdin = os.openpty(), os.dup(0)
    try:
        os.dup2(terminal, 0)
        os.write(keyboard, b"typed\n")
        assert authorization(Login(login.context)) == "Bearer typed"
    finally:
        os.dup2(stdin, 0)
        for descriptor in (keyboard, terminal, stdin):
            os.close(descriptor)


@pytest.mark.parametrize(
    ("host", "no_proxy", "is_proxied"),
    [
        ("198.18.0.9", "", True),
        ("127.0.0.2", "", False),
        ("198.18.0.9", "a, 198.18.0.0/15", False),
        ("198.18.0.9", "198.18.0.9:6443", False),
        ("198.18.0.9", "198.18.0.9:443", True),
        ("[fd00::1]", "fd00::/8", False),
        ("api.shop.example", "shop.example", False),
        ("shop.example", ".shop.example", True),
        ("workshop.example", "shop.example", True),
        ("shop.example", "*", False),
    ],
)
def test_no_proxy_follows_the_rules_of_go(host: str, no_proxy: str, is_proxied: bool) -> None:
    found = environment_proxy(f"https://{host}:6443", {"https_proxy": "p:1", "NO_PROXY": no_proxy})
    assert found == ("http://p:1" if is_proxied else None)


def test_relative_exec_plugin_is_resolved_next_to_the_kubeconfig(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression test: the "./" was dropped, so a command of that name in $PATH was run."""
    plugin = tmp_path / "true"
    plugin.write_text("""#!/bin/sh\nprintf '{"status": {"token": "its own"}}'\n""")
    plugin.chmod(0o755)
    path = kubeconfig(tmp_path, {"exec": PLUGIN | {"command": "./true"}})
    monkeypatch.chdir(tmp_path)
    assert authorization(Login(current_context(Path(path.name)))) == "Bearer its own"


def test_unverified_server_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="insecure-skip-tls-verify"):
        current_context(kubeconfig(tmp_path, {}, {"insecure-skip-tls-verify": True}))


@pytest.mark.parametrize(
    ("user", "cluster", "error"),
    [
        ({"auth-provider": {"name": "gcp"}}, {}, "use an exec plugin"),
        ({"token": "t", "as-groups": ["ops"]}, {}, "without a user name in `as`"),
        (
            {"token": "t"},
            {"proxy-url": "ftp://me:secret@198.18.0.7:1080"},
            "`proxy-url` is not a valid",
        ),
        ({"token": "t"}, {"proxy-url": "198.18.0.7:3128"}, "`proxy-url` is not a valid"),
        (
            {"token": "t"},
            {"proxy-url": "http://198.18.0.7:312B"},
            "`proxy-url` is not a valid",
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
