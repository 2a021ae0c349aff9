"""Download files over HTTP with size limits, checksum verification and timeouts."""

from __future__ import annotations

import hashlib
import re
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import httpx2

from pawl.core.adapters.artifacts.source import SourceUnavailable
from pawl.core.adapters.artifacts.unreachable import ReachabilityCache
from pawl.core.adapters.deadlines import root_cause
from pawl.core.adapters.pages import is_secure_url
from pawl.core.model.errors import ArtifactError
from pawl.core.ports.artifacts import ArtifactProgress, Download, ProgressCallback

RESPONSE_TIMEOUT_SECONDS = 5.0
"""Seconds to wait for the start of an HTTP response, including DNS lookups and redirects."""
STALL_TIMEOUT_SECONDS = 20.0
"""Seconds without any data after which a download is aborted."""
MAX_FILE = 1 << 30
"""The maximum download size in bytes. The largest upstream archive is about 400 MB."""
MAX_SMALL = 1 << 16
"""The maximum size in bytes of a signature or certificate. Real ones are under 4 KB."""
_PUBLIC_URL = re.compile(r"https?://[\w.:/+~%^\[\]-]+", re.ASCII)


class FileMissing(SourceUnavailable):
    """The requested file does not exist on the server or in the repository."""


class Transfer:
    """Downloads files from the URL `base` into the directory `into`."""

    def __init__(
        self,
        client: httpx2.AsyncClient,
        reachability: ReachabilityCache,
        base: str,
        into: Path,
        report: ProgressCallback,
        response_timeout: float = RESPONSE_TIMEOUT_SECONDS,
    ) -> None:
        self._client, self._reachability, self._response_timeout = (
            client,
            reachability,
            response_timeout,
        )
        self.base, self.into, self.report = base, into, report

    async def read(self, relative_path: str, max_bytes: int = MAX_SMALL) -> bytes:
        """Download a file of up to `max_bytes` bytes into memory; raise Absent if it does not
        exist."""
        async with self._get(relative_path) as response:
            data = bytearray()
            async for chunk in response.aiter_bytes():
                data += chunk
                if len(data) > max_bytes:
                    raise SourceUnavailable(
                        f"{self.base}/{relative_path} is larger than {max_bytes} bytes"
                    )
            return bytes(data)

    async def fetch_file(
        self, relative_path: str, expected: str = "", name: str = ""
    ) -> tuple[Path, str]:
        """Download a file to disk, and return its path and checksum (SHA-256 by default).

        Args:
            expected: The expected checksum with its algorithm, such as "sha512:…".
            name: The local file name. Defaults to the remote name.

        Raises:
            ArtifactError: The checksum does not match. The file is removed.
        """
        kind, _, expected_digest = (expected or "sha256:").partition(":")
        digest, done, started = hashlib.new(kind), 0, time.monotonic()
        name = name or relative_path.rsplit("/", 1)[-1]
        target = self.into / name
        async with self._get(relative_path) as response:
            length = response.headers.get("content-length", "")
            total = int(length) if length.isdecimal() else 0
            async with await anyio.open_file(target, "wb") as out:
                async for chunk in response.aiter_bytes():
                    done += len(chunk)
                    if done > MAX_FILE:
                        raise SourceUnavailable(
                            f"{self.base}/{relative_path} is larger than {MAX_FILE >> 20} MiB"
                        )
                    digest.update(chunk)
                    await out.write(chunk)
                    elapsed = time.monotonic() - started
                    self.report(
                        ArtifactProgress(
                            text=f"downloading {name}: {done >> 20} of {total >> 20} MiB",
                            eta=elapsed * (total - done) / done if 0 < done <= total else None,
                            transient=True,
                        )
                    )
        actual, algorithm = digest.hexdigest(), kind.replace("sha", "SHA-")
        if expected_digest and actual != expected_digest:
            target.unlink()
            raise checksum_mismatch(
                f"{self.base}/{relative_path}",
                f"its {algorithm} is {actual}, but the published checksum is {expected_digest}",
            )
        return target, actual

    @asynccontextmanager
    async def _get(self, relative_path: str) -> AsyncIterator[httpx2.Response]:
        """Send a GET request and yield the streaming response; raise SourceUnavailable on any
        failure."""
        url = f"{self.base}/{relative_path}"
        try:
            with anyio.fail_after(self._response_timeout):
                response = await self._client.send(
                    self._client.build_request("GET", url), stream=True
                )
        except (TimeoutError, httpx2.TransportError) as error:
            self._reachability.mark_down(self.base)
            reason = root_cause(error, f"no response within {self._response_timeout:g} s")
            raise SourceUnavailable(f"{self.base} cannot be reached ({reason})") from error
        except httpx2.RequestError as error:  # too many redirects
            raise SourceUnavailable(f"the request for {url} failed ({error})") from error
        try:
            self._reachability.mark_up(self.base)
            if response.status_code == httpx2.codes.NOT_FOUND:
                raise FileMissing(f"{url} does not exist")
            if response.is_error:
                raise SourceUnavailable(f"{url} returned HTTP {response.status_code}")
            yield response
        except httpx2.RequestError as error:
            raise SourceUnavailable(
                f"the download of {url} was interrupted ({str(error) or 'no more data arrived'})"
            ) from error
        finally:
            await response.aclose()


@asynccontextmanager
async def download_client(
    trusted: Callable[[httpx2.URL], bool] = is_secure_url,
) -> AsyncIterator[httpx2.AsyncClient]:
    """Yield an HTTP client that rejects any URL or redirect for which `trusted` returns false."""

    async def refuse(request: httpx2.Request) -> None:
        if not trusted(request.url):
            raise SourceUnavailable(
                f"refusing to download from {request.url.host} without TLS, because the response "
                "could be modified in transit"
            )

    timeout = httpx2.Timeout(STALL_TIMEOUT_SECONDS, connect=RESPONSE_TIMEOUT_SECONDS)
    async with httpx2.AsyncClient(
        timeout=timeout,
        follow_redirects=True,
        event_hooks={"request": [refuse]},
        headers={"accept-encoding": "identity"},
    ) as client:
        yield client


def host_downloads(downloads: dict[str, Download]) -> dict[str, Download]:
    """Return the downloads that hosts may try: HTTP URLs without a login or a query string."""
    return {name: d for name, d in downloads.items() if _PUBLIC_URL.fullmatch(d.url)}


def checksum_mismatch(url: str, reason: str) -> ArtifactError:
    return ArtifactError(
        f"{url} does not match the published release: {reason}. The file was discarded and no "
        "other "
        "source was tried. Check whether a proxy or mirror modified it, then fetch again or select "
        "another source with --source."
    )
