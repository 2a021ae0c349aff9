"""A session's child processes keep its cluster when the operator's current context changes."""

import base64
import json
import os
import signal
import stat
import subprocess
import sys
import time
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path
from typing import Any

import httpx2
import msgspec
import pytest

from pawl.app.session.complete import Session
from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.kube.child_kubeconfig import ChildKubeconfig
from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.login import Login
from pawl.core.kubeconfig.pinned import PinnedKubeconfig
from pawl.core.model.environment import NO_CLUSTER, for_cluster
from pawl.core.model.errors import PawlError
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.hooks import HookConfig
from support.fake_api_server import fake_api
from support.paths import ROOT

pytestmark = pytest.mark.anyio
NAMES = ("staging", "prod")
ENDPOINT = "https://127.0.0.1:9"
OVERRIDES = (
    "HELM_KUBEAPISERVER", "KUBE_CONFIG_PATH", "KUBE_CONFIG_PATHS", "KUBE_CTX", "KUBE_HOST",
    "KUBE_TOKEN", "KUBERNETES_SERVICE_HOST",
)  # fmt: skip


def use_context(directory: Path, name: str, **user: Any) -> Path:
    document = {
        "current-context": name,
        "contexts": [{"name": n, "context": {"cluster": n, "user": n}} for n in NAMES],
        "clusters": [{"name": n, "cluster": {"server": f"https://{n}"}} for n in NAMES],
        "users": [{"name": n, "user": user or {"token": n}} for n in NAMES],
    }
    (directory / "config").write_text(json.dumps(document))
    return directory / "config"


async def start_child(kind: str, session: Session, script: Path) -> None:
    command = (str(script),)
    if kind == "add-on":
        await session.add_ons.install(AddOnConfig(install=command), "1.0.0")
    elif kind == "hook":
        hook = HookConfig(name="a", when="after_drain", run_on="workstation", command=command)
        await session.hooks.run(hook, "w-1", {}, 60.0, 1)
    elif kind == "pack":
        pack = script.with_name("pack.yaml")
        pack.write_text(json.dumps({"pack": "a", "checks": [{"name": "a", "run": command}]}))
        await session.load_pack_runner(pack).make("after")
    elif kind == "group":
        with suppress(PawlError):  # The script lists no machines.
            await session.groups["workers"].describe()
    else:
        assert session.infrastructure
        await session.infrastructure.prepare()


@pytest.mark.parametrize("kind", ["add-on", "hook", "pack", "group", "terraform"])
async def test_child_process_sees_only_the_sessions_cluster(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, script = use_context(tmp_path, "staging"), tmp_path / "script"
    script.write_text(f'#!/bin/sh\ncd {tmp_path}; env >variables; cp -p "$KUBECONFIG" seen')
    script.chmod(0o700)
    monkeypatch.setenv("KUBECONFIG", str(source))
    for name in OVERRIDES:
        monkeypatch.setenv(name, "another-cluster")
    commands = {name: [str(script)] for name in ("list", "retire")}
    settings = {
        "cluster": "staging",
        "state": str(tmp_path),
        "api": {"endpoint": ENDPOINT, "kubeconfig": str(source)},
        "groups": [{"name": "workers", "role": "worker", "command": commands}],
        "gitops": {"terraform": {"directory": str(tmp_path), "command": [str(script)]}},
    }
    async with AsyncExitStack() as stack:
        session = Session(msgspec.convert(settings, Config), tmp_path / "pawl.yaml", stack)
        assert session.kube_client.login.context.token() == "staging"
        use_context(tmp_path, "prod")
        await start_child(kind, session, script)
        private = os.fspath(session.kubeconfig)

    seen, variables = tmp_path / "seen", (tmp_path / "variables").read_text()
    context = current_context(seen)
    assert (context.cluster.server, context.token()) == (ENDPOINT, "staging")
    assert "prod" not in seen.read_text()
    assert "another-cluster" not in variables
    assert f"KUBE_CONFIG_PATH={private}\n" in variables
    assert f"KUBECONFIG={private}\n" in variables
    assert stat.S_IMODE(seen.stat().st_mode) == 0o600
    assert not os.access(private, os.F_OK)


@pytest.mark.parametrize(
    ("endpoint", "context", "expected"),
    [
        ("staging", "prod", "staging"),
        ("closed", "staging", "staging"),
        ("closed", "prod", "server"),
        ("prod", "prod", "server"),
    ],
)
async def test_command_gets_an_address_of_the_cluster_at_the_end_of_the_tunnel(
    endpoint: str, context: str, expected: str, tmp_path: Path
) -> None:
    path = "/api/v1/namespaces/kube-system"
    routes: dict[str, Any] = {
        f"{prefix}{path}": (200, {"metadata": {"uid": uid}})
        for prefix, uid in (("/staging", "a"), ("/server", "a"), ("/prod", "b"))
    }

    def tunnel(*_: object, **__: object) -> httpx2.MockTransport:
        body = b'{"metadata": {"uid": "a"}}'
        return httpx2.MockTransport(lambda _: httpx2.Response(200, stream=httpx2.ByteStream(body)))

    async with fake_api(tmp_path, routes) as (api, source):
        base = f"https://127.0.0.1:{api.port}"
        urls = {name: f"{base}/{name}" for name in (*NAMES, "server")} | {"closed": ENDPOINT}
        source.write_text(source.read_text().replace(base, urls[context]))
        pinned, servers = PinnedKubeconfig(source, urls[endpoint]), [urls["server"]]
        client = KubeClient(source, urls[endpoint], 60.0, lambda: servers, None, tunnel)
        kubeconfig = ChildKubeconfig(pinned, lambda: client, "")
        with closing(pinned):
            assert read_server(await kubeconfig.for_reachable_server()) == urls[expected]
            servers.clear()
            routes.pop(f"/staging{path}")
            remaining = await kubeconfig.for_reachable_server()
            if "prod" in (endpoint, context):
                assert remaining == NO_CLUSTER
            else:
                assert read_server(remaining) == urls[endpoint]


def read_server(kubeconfig: str) -> str:
    return current_context(Path(kubeconfig)).cluster.server


@pytest.mark.parametrize(
    ("variables", "kept"),
    [
        ({"KUBE_CTX": "staging", "KUBE_VERSION": "1.34.3"}, ()),
        ({"KUBE_CONFIG_PATH": "/management", "KUBE_CTX": "state"}, ("KUBE_CONFIG_PATH",)),
        ({"KUBERNETES_SERVICE_HOST": "10.96.0.1"}, ("KUBERNETES_SERVICE_HOST",)),
    ],
)
def test_terraform_keeps_a_connection_that_the_operator_has_named(
    variables: dict[str, str], kept: tuple[str, ...]
) -> None:
    assert for_cluster(variables, "/private", kept) == variables | {"KUBECONFIG": "/private"}


KILLED_PROCESS = """
import os, sys, anyio
from pathlib import Path
from pawl.core.adapters.packs import commands
from pawl.core.kubeconfig.pinned import PinnedKubeconfig
from pawl.core.model.environment import for_cluster
from pawl.infra.processes import DetachedRunner

kubeconfig = PinnedKubeconfig(Path("config"), "")
script = 'kill -9 $PPID; sleep 1; cp "$KUBECONFIG" seen'
async def main():
    if sys.argv[1] == "command":
        await commands.run(["sh", "-c", script], Path(), {}, 600, kubeconfig=kubeconfig)
    environment = for_cluster(os.environ, os.fspath(kubeconfig))
    await DetachedRunner(Path("log")).run(["sh", "-c", script], environment)
anyio.run(main)
"""


@pytest.mark.parametrize("launcher", ["command", "apply"])
def test_credentials_of_a_killed_process_are_deleted_after_its_last_command(
    launcher: str, tmp_path: Path
) -> None:
    use_context(tmp_path, "staging")
    (temporary := tmp_path / "tmp").mkdir()
    environment = os.environ | {"TMPDIR": str(temporary), "PYTHONPATH": str(ROOT / "src")}
    argv = [sys.executable, "-c", KILLED_PROCESS, launcher]
    killed = subprocess.run(argv, cwd=tmp_path, env=environment, check=False)
    assert killed.returncode == -signal.SIGKILL
    for _ in range(600):
        if not any(temporary.iterdir()):
            break
        time.sleep(0.1)
    assert not any(temporary.iterdir())
    assert current_context(tmp_path / "seen").token() == "staging"


async def test_child_process_uses_the_oidc_tokens_of_the_original_file(tmp_path: Path) -> None:
    def log_in(context: str, signature: str) -> str:
        claims = base64.urlsafe_b64encode(b'{"exp": 9999999999}').decode().rstrip("=")
        token = f"header.{claims}.{signature}"
        provider = {"name": "oidc", "config": {"id-token": token, "refresh-token": "single-use"}}
        use_context(tmp_path, context, **{"auth-provider": provider})
        return token

    log_in("staging", "old")
    with PinnedKubeconfig(tmp_path / "config", "").temporary_file() as path:
        context = current_context(Path(path))
    token = log_in("prod", "new")
    assert not context.user.auth_provider
    assert (await Login(context).credential()).authorization == f"Bearer {token}"


@pytest.mark.parametrize(
    ("inherited", "own", "expected"),
    [("", "", ".kube/config"), ("all", "", "all"), ("all", "/own", "/own")],
)
async def test_credential_plugin_of_a_child_process_keeps_the_operators_contexts(
    inherited: str, own: str, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    plugin = {
        "apiVersion": "client.authentication.k8s.io/v1beta1",
        "command": "sh",
        "args": ["-c", """printf '{"status": {"token": "%s"}}' $KUBECONFIG"""],
        "env": [{"name": "KUBECONFIG", "value": own}] if own else None,
    }
    source = use_context(tmp_path, "staging", exec=plugin)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", inherited)
    with PinnedKubeconfig(source, "").temporary_file() as path:
        monkeypatch.setenv("KUBECONFIG", path)
        credential = await Login(current_context(Path(path))).credential()
    assert credential.authorization == f"Bearer {tmp_path / expected}"
