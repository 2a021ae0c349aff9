"""Downloads survive temporary errors, and do not wait on a machine without internet access."""

import hashlib
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import anyio
import httpx2
import pytest

from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.artifacts.source import SourceUnavailable
from pawl.core.adapters.artifacts.transfer import Transfer, download_client
from pawl.core.adapters.download_retries import REQUIRED, RetryPolicy
from pawl.core.adapters.pages import fetch_page
from pawl.core.model.errors import ArtifactError, Unreachable
from pawl.core.model.settings.artifacts import ArtifactsConfig, PackageFormat
from pawl.core.ports.artifacts import ignore_progress
from support.fake_releases import QuietHandler, serving

CONTENT = b"kubelet" * 100
NO_DELAYS = RetryPolicy(delays=(0.0, 0.0, 0.0))
Download = Callable[[str, Path], bytes | None]


def faulty_server(faults: list[str]) -> AbstractContextManager[str]:
    """Serve `CONTENT`. Each request first consumes one of `faults`, if any are left."""

    class Handler(QuietHandler):
        def do_GET(self) -> None:
            fault = faults.pop(0) if faults else ""
            if fault == "closed":
                return
            self.send_response(int(fault) if fault.isdigit() else 200)
            self.send_header("content-length", str(len(CONTENT)))
            self.end_headers()
            bodies = {"truncated": CONTENT[:100], "modified": CONTENT.upper()}
            self.wfile.write(bodies.get(fault, CONTENT))

    return serving(Handler)


def download_file(url: str, directory: Path) -> bytes:
    async def fetch() -> tuple[Path, str]:
        async with download_client() as client:
            transfer = Transfer(client, url, directory, ignore_progress, NO_DELAYS)
            return await transfer.fetch_file("x", f"sha256:{hashlib.sha256(CONTENT).hexdigest()}")

    return anyio.run(fetch)[0].read_bytes()


def download_page(url: str, _: Path) -> bytes | None:
    return fetch_page(url, max_bytes=len(CONTENT), retries=NO_DELAYS)


@pytest.mark.parametrize("download", [download_file, download_page])
def test_temporary_errors_are_retried(download: Download, tmp_path: Path) -> None:
    with faulty_server(["503", "closed", "truncated"]) as url:
        assert download(url, tmp_path) == CONTENT


@pytest.mark.parametrize("download", [download_file, download_page])
@pytest.mark.parametrize("faults", [["closed"] * 4, ["401"]])
def test_failed_download_does_not_block_the_next_one(
    download: Download, faults: list[str], tmp_path: Path
) -> None:
    with faulty_server([*faults]) as url:
        with pytest.raises((SourceUnavailable, Unreachable)):
            download(url, tmp_path)
        assert download(url, tmp_path) == CONTENT


def test_wrong_checksum_is_not_retried(tmp_path: Path) -> None:
    with faulty_server(["modified"]) as url, pytest.raises(ArtifactError, match="does not match"):
        download_file(url, tmp_path)


def test_retry_waits_only_for_a_server_that_has_accepted_a_connection() -> None:
    offline, dropped = httpx2.ConnectError("no such host"), httpx2.ReadError("reset")
    assert [REQUIRED.next_delay([offline] * n) for n in (1, 2, 3, 4)] == [0, 0, 0, None]
    assert REQUIRED.next_delay([dropped, offline]) == 3


@pytest.mark.parametrize("package_format", ["deb", "rpm"])
def test_403_from_a_repository_suggests_an_unpublished_version(
    package_format: PackageFormat, tmp_path: Path
) -> None:
    with faulty_server(["403"] * 20) as url:
        config = ArtifactsConfig(packages=url, package_format=package_format)
        environment = {"PAWL_CACHE": str(tmp_path)}
        store = artifact_store(config, kubelet="packages", environment=environment)
        with pytest.raises(ArtifactError, match="not published there") as raised:
            anyio.run(store.artifacts.fetch, "kubelet", "1.37.0")
    assert "access is denied" in str(raised.value)
