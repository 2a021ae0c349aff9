"""Download files over HTTP with size limits, checksum verification and timeouts."""

from __future__ import annotations

import hashlib
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import httpx2

from pawl.adapters.artifacts.source import GivesWay
from pawl.adapters.artifacts.unreachable import Reach
from pawl.adapters.deadlines import cause
from pawl.adapters.pages import on_tls
from pawl.model.errors import ArtifactError
from pawl.ports.artifacts import ArtifactProgress, Report

REACH_WITHIN = 5.0
"""Seconds to wait for the start of an HTTP response, including DNS lookups and redirects."""
STALL = 20.0
"""Seconds without any data after which a download is aborted."""
MAX_FILE = 1 << 30
"""The maximum download size in bytes. The largest upstream archive is about 400 MB."""
MAX_SMALL = 1 << 16
"""The maximum size in bytes of a signature or certificate. Real ones are under 4 KB."""


class Absent(GivesWay):
    """The requested file does not exist on the server or in the repository."""


class Transfer:
    """Downloads files from the URL `base` into the directory `into`."""

    def __init__(
        self,
        client: httpx2.AsyncClient,
        reach: Reach,
        base: str,
        into: Path,
        report: Report,
        within: float = REACH_WITHIN,
    ) -> None:
        self._client, self._reach, self._within = client, reach, within
        self.base, self.into, self.report = base, into, report

    async def small(self, where: str, most: int = MAX_SMALL) -> bytes:
        """Download a file of up to `most` bytes into memory; raise Absent if it does not exist."""
        async with self._answer(where) as response:
            data = bytearray()
            async for chunk in response.aiter_bytes():
                data += chunk
                if len(data) > most:
                    raise GivesWay(f"{self.base}/{where} is larger than {most} bytes")
            return bytes(data)

    async def file(self, where: str, expected: str = "", name: str = "") -> tuple[Path, str]:
        """Download a file to disk, and return its path and checksum (SHA-256 by default).

        Args:
            expected: The expected checksum with its algorithm, such as "sha512:…".
            name: The local file name. Defaults to the remote name.

        Raises:
            ArtifactError: The checksum does not match. The file is removed.
        """
        kind, _, expected_digest = (expected or "sha256:").partition(":")
        digest, done, started = hashlib.new(kind), 0, time.monotonic()
        name = name or where.rsplit("/", 1)[-1]
        target = self.into / name
        async with self._answer(where) as response:
            length = response.headers.get("content-length", "")
            total = int(length) if length.isdecimal() else 0
            async with await anyio.open_file(target, "wb") as out:
                async for chunk in response.aiter_bytes():
                    done += len(chunk)
                    if done > MAX_FILE:
                        raise GivesWay(f"{self.base}/{where} is larger than {MAX_FILE >> 20} MiB")
                    digest.update(chunk)
                    await out.write(chunk)
                    elapsed = time.monotonic() - started
                    self.report(
                        ArtifactProgress(
                            text=f"downloading {name}: {done >> 20} of {total >> 20} MiB",
                            eta=elapsed * (total - done) / done if 0 < done <= total else None,
                            passing=True,
                        )
                    )
        actual, algorithm = digest.hexdigest(), kind.replace("sha", "SHA-")
        if expected_digest and actual != expected_digest:
            target.unlink()
            raise changed(
                f"{self.base}/{where}",
                f"its {algorithm} is {actual}, but the published checksum is {expected_digest}",
            )
        return target, actual

    @asynccontextmanager
    async def _answer(self, where: str) -> AsyncIterator[httpx2.Response]:
        """Send a GET request and yield the streaming response; raise GivesWay on any failure."""
        url = f"{self.base}/{where}"
        try:
            with anyio.fail_after(self._within):
                response = await self._client.send(
                    self._client.build_request("GET", url), stream=True
                )
        except (TimeoutError, httpx2.TransportError) as error:
            self._reach.mark_down(self.base)
            reason = cause(error, f"no response within {self._within:g} s")
            raise GivesWay(f"{self.base} cannot be reached ({reason})") from error
        except httpx2.RequestError as error:  # too many redirects
            raise GivesWay(f"the request for {url} failed ({error})") from error
        try:
            self._reach.mark_up(self.base)
            if response.status_code == httpx2.codes.NOT_FOUND:
                raise Absent(f"{url} does not exist")
            if response.is_error:
                raise GivesWay(f"{url} returned HTTP {response.status_code}")
            yield response
        except httpx2.RequestError as error:
            raise GivesWay(
                f"the download of {url} was interrupted ({str(error) or 'no more data arrived'})"
            ) from error
        finally:
            await response.aclose()


@asynccontextmanager
async def connected(
    trusted: Callable[[httpx2.URL], bool] = on_tls,
) -> AsyncIterator[httpx2.AsyncClient]:
    """Yield an HTTP client that rejects any URL or redirect for which `trusted` returns false."""

    async def refuse(request: httpx2.Request) -> None:
        if not trusted(request.url):
            raise GivesWay(
                f"refusing to download from {request.url.host} without TLS, because the response "
                "could be modified in transit"
            )

    timeout = httpx2.Timeout(STALL, connect=REACH_WITHIN)
    async with httpx2.AsyncClient(
        timeout=timeout,
        follow_redirects=True,
        event_hooks={"request": [refuse]},
        headers={"accept-encoding": "identity"},
    ) as client:
        yield client


def changed(url: str, why: str) -> ArtifactError:
    return ArtifactError(
        f"{url} does not match the published release: {why}. The file was discarded and no other "
        "source was tried. Check whether a proxy or mirror modified it, then fetch again or select "
        "another source with --source."
    )
