"""Runs every command that reads a cluster against objects with hostile text in every field."""

import asyncio
import contextlib
import json
import re
import socket
from pathlib import Path
from typing import Any

import asyncssh
import pytest

from pawl.cli.main import main
from support.fake_api_server import fake_api
from support.hostile_cluster import HostileRoutes
from support.hostile_input import CONTROL_CHARACTERS, TEXTS, restrict_writes_to
from support.pki import Authority

COMMANDS = (
    ("check", "scan", "--to", "1.37"),
    ("check", "scan", "--to", "1.37", "-o", "markdown"),
    ("check", "inventory", "--to", "1.37"),
    ("check", "inventory", "--to", "1.37", "-o", "html"),
)
WITH_SETTINGS = (
    ("check", "workloads"),
    ("check", "workloads", "-o", "json"),
    ("status",),
    ("plan", "--to", "1.37.0"),
    ("check", "changelog", "1.36", "1.37", "--source", "."),
    ("check", "versions"),
    ("check", "scan", "--notify", "--dry-run", "--to", "1.37"),
)
"""Commands that need a pawl.yaml. Its hosts refuse connections, so only the API is available."""
ALLOWED_PATH = re.compile(
    r"/version|/readyz|/metrics|/apis?(/[^/%]+){0,2}(/namespaces/[^/]+)?(/[a-z]+(/[^/]+)?)?"
)
"""Matches lists and named objects, but no subresources such as a pod's proxy."""
API_TEXTS = {kind: text for kind, text in TEXTS.items() if kind != "lone surrogate"}
"""The hostile texts that an API server can send."""
ALLOWED_EXIT_CODES = (0, 1, 2, 3)
"""Exit code 4 would mean a traceback, or that one tenant's field made the cluster unreadable."""


def settings(directory: Path, port: int, closed: int) -> Path:
    """Write a pawl.yaml with the API server at `port`, and SSH and etcd at the `closed` port."""
    pki = directory / "etcd"
    pki.mkdir()
    authority = Authority(pki)
    crt, key = authority.issue("etcd")
    login = directory / "id"
    login.write_bytes(asyncssh.generate_private_key("ssh-ed25519").export_private_key())
    public = asyncssh.read_private_key(login).export_public_key()
    (directory / "known_hosts").write_bytes(b"other " + public)
    for secret in (key, login):
        secret.chmod(0o600)
    config = {
        "cluster": "t",
        "hosts": [
            {"name": "cp-1", "address": "127.0.0.1", "roles": ["control-plane", "etcd"]},
            {"name": "worker-1", "address": "127.0.0.2", "roles": ["worker"]},
        ],
        "ssh": {"key": "id", "known_hosts": "known_hosts", "port": closed},
        "etcd": {"ca": str(authority.ca), "cert": str(crt), "key": str(key), "client_port": closed},
        "api": {"endpoint": f"https://127.0.0.1:{port}", "port": port, "kubeconfig": "kubeconfig"},
        "state": "state",
        "notifiers": [{"name": "chat", "kind": "slack", "url_env": "UNUSED"}],
        "findings": {"owners": "owners.yaml"},
    }
    (directory / "owners.yaml").write_text("default: [{notifier: chat}]")
    path = directory / "pawl.yaml"
    path.write_text(json.dumps(config))
    return path


async def run_command(
    directory: Path,
    cluster: HostileRoutes,
    command: tuple[str, ...],
    user: dict[str, Any] | None = None,
) -> tuple[object, list[str]]:
    """Run the command, and return its exit code and every API path that it requested."""

    def run(*where: str) -> object:
        try:
            main([*command, *where])
        except SystemExit as ended:
            return ended.code
        return None

    async with fake_api(directory, cluster, user=user) as (api, kubeconfig):
        with socket.socket() as closed, restrict_writes_to(directory):
            closed.bind(("127.0.0.1", 0))
            kubeconfig.chmod(0o600)
            where = "--kubeconfig", str(kubeconfig)
            if command in WITH_SETTINGS:
                where = "--config", str(settings(directory, api.port, closed.getsockname()[1]))
            code = await asyncio.to_thread(run, *where)
        return code, api.paths()


CASES = [
    pytest.param(kind, command, id=f"{kind}-{' '.join(command)}")
    for command in (*COMMANDS, *WITH_SETTINGS)
    for kind in (TEXTS if command[0] != "plan" else ("path up", "title", "rich markup"))
]
"""`plan` gets only a few texts, because it reads the same data and waits seconds for its hosts."""


@pytest.mark.parametrize(("kind", "command"), CASES)
def test_tenant_text_is_only_read_and_displayed(
    kind: str, command: tuple[str, ...], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with contextlib.chdir(tmp_path):
        code, paths = asyncio.run(run_command(tmp_path, HostileRoutes(TEXTS[kind]), command))
    output = capsys.readouterr()
    assert code in ALLOWED_EXIT_CODES, output.err[-3000:]
    assert not CONTROL_CHARACTERS.search(output.out + output.err)
    if "workloads" in command and kind in API_TEXTS:
        assert "tenant/" in output.out, "the tenant's objects were not read"
    strange = [p for p in paths if not ALLOWED_PATH.fullmatch(p) or "%2F" in p or "%25" in p]
    assert strange == [], "a tenant chose a path that pawl requested as an admin"


@pytest.mark.parametrize("text", API_TEXTS.values(), ids=API_TEXTS)
def test_init_handles_a_forged_node_address(
    text: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    login = asyncssh.generate_private_key("ssh-ed25519")
    (tmp_path / "id").write_bytes(login.export_private_key())
    (tmp_path / "id").chmod(0o600)
    (tmp_path / "known_hosts").write_bytes(b"other " + login.export_public_key())
    with contextlib.chdir(tmp_path), socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ssh = ("--ssh-key", "id", "--known-hosts", "known_hosts")
        command = ("init", *ssh, "--ssh-port", str(closed.getsockname()[1]))
        asyncio.run(run_command(tmp_path, HostileRoutes(text), command))
    output = capsys.readouterr()
    assert "no host runs kube-apiserver" in output.err
    assert "a bug in pawl" not in output.err
    assert not CONTROL_CHARACTERS.search(output.out + output.err)


@pytest.mark.parametrize("command", COMMANDS[::2], ids=" ".join)
@pytest.mark.parametrize("version", ["", "v1", "v" + "9" * 5000 + ".1.0", "\x1b[2J", "v1.36.0-\n"])
def test_invalid_api_server_version_does_not_crash(
    version: str, command: tuple[str, ...], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with contextlib.chdir(tmp_path):
        code, _ = asyncio.run(run_command(tmp_path, HostileRoutes("x", version), command))
    output = capsys.readouterr()
    assert "a bug in pawl" not in output.err, output.err[-3000:]
    assert code in ALLOWED_EXIT_CODES
    assert not CONTROL_CHARACTERS.search(output.out + output.err)


PLUGIN_SCRIPTS = {
    "it fails": "echo $SECRET; echo $SECRET >&2; exit 1",
    "it prints no credential": "echo $SECRET; echo $SECRET >&2",
    "it prints a wrong one": """echo '{"status": {"expirationTimestamp": "'$SECRET'"}}'""",
    "it works": """echo $SECRET >&2; echo '{"status": {"token": "'$SECRET'"}}'""",
}


@pytest.mark.parametrize("command", [COMMANDS[0], ("status",)], ids=" ".join)
@pytest.mark.parametrize("does", PLUGIN_SCRIPTS)
def test_credential_plugin_output_is_never_printed(
    does: str, command: tuple[str, ...], tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """The output may contain a token, and messages end up in journals, reports and CI logs."""
    plugin = {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "sh",
        "args": ["-c", f"touch ran; {PLUGIN_SCRIPTS[does]}"],
        "env": [{"name": "SECRET", "value": "s3cret"}],
    }
    with contextlib.chdir(tmp_path):
        asyncio.run(run_command(tmp_path, HostileRoutes("x"), command, {"exec": plugin}))
    output = capfd.readouterr()
    assert (tmp_path / "ran").exists()
    assert "s3cret" not in output.out + output.err
