"""The commands that read a cluster, over one whose tenants write hostile text into every field."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import socket
from pathlib import Path
from typing import Any

import asyncssh
import pytest

from pawl.app.watched import open_watched
from pawl.cli.commands.report import write_report
from pawl.cli.main import main
from pawl.core.report.external_upgrade import ExternalCommand, build_external_report
from support.fake_api_server import fake_api
from support.hostile_cluster import Hostile
from support.hostile_input import STEERS, TEXTS, changes_only
from support.pki import Authority

COMMANDS = (
    ("scan", "--to", "1.37"),
    ("scan", "--to", "1.37", "-o", "markdown"),
    ("inventory", "--to", "1.37"),
    ("inventory", "--to", "1.37", "-o", "html"),
)
WITH_SETTINGS = (
    ("workloads",),
    ("workloads", "-o", "json"),
    ("status",),
    ("plan", "--to", "1.37.0"),
    ("changelog", "1.36", "1.37", "--source", "."),
    ("versions",),
    ("watch", "--once", "--dry-run", "--to", "1.37"),
)
"""Commands that need a pawl.yaml. Its hosts refuse every connection, so they see the API alone."""
KNOWN = re.compile(
    r"/version|/readyz|/metrics|/apis?(/[^/%]+){0,2}(/namespaces/[^/]+)?(/[a-z]+(/[^/]+)?)?"
)
"""Lists, and objects by name: no part of one, such as a pod's proxy."""
SENT = {kind: text for kind, text in TEXTS.items() if kind != "lone surrogate"}
"""What an API server may send."""
FINE = (0, 1, 2, 3)
"""4 is an error: a traceback, or one tenant's field that keeps a whole cluster from being read."""


def settings(directory: Path, port: int, closed: int) -> Path:
    """Write a pawl.yaml for the API at `port`, whose sshd and etcd are at a `closed` one."""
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
    told = {
        "cluster": "t",
        "hosts": [
            {"name": "cp-1", "address": "127.0.0.1", "roles": ["control-plane", "etcd"]},
            {"name": "worker-1", "address": "127.0.0.2", "roles": ["worker"]},
        ],
        "ssh": {"key": "id", "known_hosts": "known_hosts", "port": closed},
        "etcd": {"ca": str(authority.ca), "cert": str(crt), "key": str(key), "client_port": closed},
        "api": {"endpoint": f"https://127.0.0.1:{port}", "port": port, "kubeconfig": "kubeconfig"},
        "state": "state",
    }
    path = directory / "pawl.yaml"
    path.write_text(json.dumps(told))
    return path


async def asked(
    directory: Path, cluster: Hostile, command: tuple[str, ...], user: dict[str, Any] | None = None
) -> tuple[object, list[str]]:
    """(exit code, every path that the API was asked for)."""

    def run(*where: str) -> object:
        try:
            main([*command, *where])
        except SystemExit as ended:
            return ended.code
        return None

    async with fake_api(directory, cluster, user=user) as (api, kubeconfig):
        with socket.socket() as closed, changes_only(directory):
            closed.bind(("127.0.0.1", 0))
            kubeconfig.chmod(0o600)
            where = "--kubeconfig", str(kubeconfig)
            if command in WITH_SETTINGS:
                where = "--config", str(settings(directory, api.port, closed.getsockname()[1]))
            code = await asyncio.to_thread(run, *where)
        return code, api.paths()


MEETINGS = [
    pytest.param(kind, command, id=f"{kind}-{' '.join(command)}")
    for command in (*COMMANDS, *WITH_SETTINGS)
    for kind in (TEXTS if command[0] != "plan" else ("path up", "title", "rich markup"))
]
"""A plan reads what the others read, and waits seconds for its hosts."""


@pytest.mark.parametrize(("kind", "command"), MEETINGS)
def test_a_tenants_text_is_read_shown_and_nothing_else(
    kind: str, command: tuple[str, ...], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with contextlib.chdir(tmp_path):
        code, paths = asyncio.run(asked(tmp_path, Hostile(TEXTS[kind]), command))
    said = capsys.readouterr()
    assert code in FINE, said.err[-3000:]
    assert not STEERS.search(said.out + said.err)
    if command[0] == "workloads" and kind in SENT:
        assert "tenant/" in said.out, "the tenant's objects were not read"
    strange = [p for p in paths if not KNOWN.fullmatch(p) or "%2F" in p or "%25" in p]
    assert strange == [], "it asks for what a tenant named, as an administrator"


@pytest.mark.parametrize("text", SENT.values(), ids=SENT)
def test_init_gets_past_an_address_that_a_node_has_made_up(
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
        asyncio.run(asked(tmp_path, Hostile(text), command))
    said = capsys.readouterr()
    assert "no host runs kube-apiserver" in said.err
    assert "a bug in pawl" not in said.err
    assert not STEERS.search(said.out + said.err)


@pytest.mark.parametrize("text", SENT.values(), ids=SENT)
@pytest.mark.anyio
async def test_the_report_of_another_tools_upgrade_obeys_no_text(text: str, tmp_path: Path) -> None:
    """Between two readings, each field of a node changes from the text to a longer one."""
    states = []
    for at, said in enumerate((text, f"{text}2")):
        (place := tmp_path / str(at)).mkdir()
        async with (
            fake_api(place, Hostile(said)) as (_, kubeconfig),
            open_watched(None, kubeconfig, place) as watched,
        ):
            states.append(await watched.observer.observe())
    assert all(s.nodes for s in states)
    ran = ExternalCommand(
        argv=("true",), start=0.0, end=1.0, until=states[-1].taken_at, code=0, by="ada"
    )
    write_report(build_external_report("r", ran, states, None), tmp_path / "report")
    for file in (tmp_path / "report").iterdir():
        assert not STEERS.search(file.read_text()), file.name
        assert file.suffix == ".json" or "<script>alert" not in file.read_text()


@pytest.mark.parametrize("command", COMMANDS[::2], ids=" ".join)
@pytest.mark.parametrize("version", ["", "v1", "v" + "9" * 5000 + ".1.0", "\x1b[2J", "v1.36.0-\n"])
def test_an_api_servers_version_that_is_none_is_told(
    version: str, command: tuple[str, ...], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with contextlib.chdir(tmp_path):
        code, _ = asyncio.run(asked(tmp_path, Hostile("x", version), command))
    said = capsys.readouterr()
    assert "a bug in pawl" not in said.err, said.err[-3000:]
    assert code in FINE
    assert not STEERS.search(said.out + said.err)


SAYS = {
    "it fails": "echo $SECRET; echo $SECRET >&2; exit 1",
    "it prints no credential": "echo $SECRET; echo $SECRET >&2",
    "it prints a wrong one": """echo '{"status": {"expirationTimestamp": "'$SECRET'"}}'""",
    "it works": """echo $SECRET >&2; echo '{"status": {"token": "'$SECRET'"}}'""",
}


@pytest.mark.parametrize("command", [COMMANDS[0], ("status",)], ids=" ".join)
@pytest.mark.parametrize("does", SAYS)
def test_what_a_credential_plugin_says_is_in_no_message(
    does: str, command: tuple[str, ...], tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """It may hold a token, and messages go into journals, reports and the logs of CI."""
    plugin = {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "sh",
        "args": ["-c", f"touch ran; {SAYS[does]}"],
        "env": [{"name": "SECRET", "value": "s3cret"}],
    }
    with contextlib.chdir(tmp_path):
        asyncio.run(asked(tmp_path, Hostile("x"), command, {"exec": plugin}))
    said = capfd.readouterr()
    assert (tmp_path / "ran").exists()
    assert "s3cret" not in said.out + said.err
