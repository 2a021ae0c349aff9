"""Becoming root with a real sudo that requires a password."""

import logging
import os
import pty
import subprocess
import sys
from collections.abc import Iterator
from contextlib import aclosing
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.adapters.hosts.sudo import read_password
from pawl.core.adapters.packs import commands
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.machines import HostConfig
from support.sshd import PASSWORD, SSHD, SUDOERS, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
NAMES = ("h1", "h2", "h3")
HOSTS = [HostConfig(name=name, address="127.0.0.1", roles=()) for name in NAMES]
RULES = "ops ALL=(ALL) ALL\n"
LOGGING_SUDO = '#!/bin/sh\necho "$@" >>/mnt/sudo.log\nexec /usr/bin/sudo "$@"\n'
"""Records the arguments of each call, because sudo-rs cannot write a log file."""


@pytest.fixture
def server(tmp_path: Path) -> Iterator[SshConfig]:
    with sshd(tmp_path, user="ops", sudoers=RULES) as config:
        for name, text in (("sshd-bin/sudo", LOGGING_SUDO), ("sudo.log", "")):
            (tmp_path / name).write_text(text)
            (tmp_path / name).chmod(0o777)
        yield config


async def test_password_reaches_only_sudo(
    server: SshConfig, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    async with aclosing(Connections(server, Inventory(HOSTS), sudo_password=PASSWORD)) as pool:
        assert (await pool.query("h1", ["id", "-u"], timeout=60)).out == "0\n"
        listed = await pool.run("h1", ["sh", "-c", "env; cat /proc/*/cmdline"], timeout=60)
        for rules in (RULES, SUDOERS):  # With the second, sudo no longer reads the password.
            (tmp_path / "sudoers").write_text(rules)
            result = await pool.run("h1", ["cat"], timeout=60, stdin="a\0\nb")
            assert (result.code, result.out) == (0, "a\0\nb")
    for text in (listed.out, caplog.text, (tmp_path / "sudo.log").read_text()):
        assert "sh" in text
        assert PASSWORD.split()[0] not in text


@pytest.mark.parametrize(
    ("password", "advice", "attempts"),
    [("", "set $PAWL_SUDO_PASSWORD", 0), ("wrong", "check the sudo password", 1)],
)
async def test_unusable_password_is_one_error_and_is_not_retried(
    server: SshConfig, tmp_path: Path, password: str, advice: str, attempts: int
) -> None:
    async with aclosing(Connections(server, Inventory(HOSTS), sudo_password=password)) as pool:
        (error,) = await pool.access_errors(NAMES, 60)
    assert advice in error
    assert (tmp_path / "sudo.log").read_text().count(" -S ") == attempts


def test_password_file_takes_precedence(server: SshConfig, tmp_path: Path) -> None:
    (file := tmp_path / "password").write_text(f"{PASSWORD}\n")
    ssh = replace(server, sudo_password_file=str(file))
    assert read_password(ssh, "shop", {"PAWL_SUDO_PASSWORD": "other"}) == PASSWORD


async def test_local_hooks_do_not_inherit_the_password(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PAWL_SUDO_PASSWORD", PASSWORD)
    assert read_password(SshConfig(), "shop") == PASSWORD
    await commands.run(["sh", "-c", "env >seen"], tmp_path, {}, 60)
    assert PASSWORD not in (tmp_path / "seen").read_text()


def test_terminal_is_prompted_once_without_echo() -> None:
    code = (
        "from pawl.core.adapters.hosts.sudo import *\n"
        "print([len(read_password(SshConfig(ask_sudo_password=True), 'shop')) for _ in 'ab'])"
    )
    ours, theirs = pty.openpty()
    with subprocess.Popen(
        [sys.executable, "-c", code],
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        start_new_session=True,
    ) as child:
        assert os.read(ours, 1000) == b"sudo password for the hosts of cluster shop: "
        os.write(ours, b"secret\n")
        try:
            child.wait(60)
        finally:
            child.kill()
    assert os.read(ours, 1000).strip() == b"[6, 6]"
    os.close(ours)
    os.close(theirs)
