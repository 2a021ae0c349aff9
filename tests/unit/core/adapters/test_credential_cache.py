"""A repeated inspection skips only the credential files that have not changed."""

import base64
import subprocess
from pathlib import Path

import pytest

from pawl.core.adapters.hosts.credential_cache import CredentialCache
from pawl.core.adapters.hosts.remote_output import RemoteResult
from pawl.core.adapters.hosts.snapshot import evaluate

pytestmark = pytest.mark.anyio


class LocalHost:
    """Runs the commands on this machine, and records the arguments of each."""

    def __init__(self):
        self.commands = []

    async def query_timed(self, host, argv, *, stdin, **_):
        self.commands.append(argv)
        ran = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False)
        return RemoteResult(code=ran.returncode, out=ran.stdout, err=ran.stderr), 0.0, 0.0


def content(mode: str, text: str) -> str:
    certificate = f"-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"
    if mode == "pem":
        return certificate
    return f"certificate-authority-data: {base64.b64encode(certificate.encode()).decode()}\n"


def overwrite(link: Path, text: str) -> None:
    """Edit the file in place, keeping its size and its modification time."""
    before = link.stat()
    while link.stat().st_ctime_ns == before.st_ctime_ns:  # The kernel's clock is coarse.
        link.write_text(text)
    subprocess.run(["touch", "-d", f"@{before.st_mtime:f}", link], check=True)


def replace(link: Path, text: str) -> None:
    link.with_name("new").write_text(text)
    link.with_name("new").rename(link.resolve())


def relink(link: Path, text: str) -> None:
    link.with_name("other").write_text(text)
    link.unlink()
    link.symlink_to("other")


def delete(link: Path, _: str) -> None:
    link.resolve().unlink()


@pytest.mark.parametrize("change", [overwrite, replace, relink, delete])
@pytest.mark.parametrize("mode", ["pem", "yaml"])
async def test_cached_result_equals_a_fresh_one(tmp_path: Path, mode: str, change) -> None:
    link, host, cache = tmp_path / "a link", LocalHost(), CredentialCache()
    link.symlink_to("file")
    link.write_text(content(mode, "old"))

    def inspect(files):
        found = files.get(mode, str(link))
        return [found, files.get("pem", f"{link}#data1")] if found.ok else [found]

    first = await evaluate(host, "h", inspect, 10.0, cache=cache)
    assert "old" in "".join(file.text for file in first)
    host.commands.clear()
    assert await evaluate(host, "h", inspect, 10.0, cache=cache) == first
    assert not [argv for argv in host.commands if argv[0] != "stat" and str(link) in argv]

    change(link, content(mode, "new"))
    changed = await evaluate(host, "h", inspect, 10.0, cache=cache)
    assert changed != first
    assert changed == await evaluate(host, "h", inspect, 10.0)
