"""Download files over HTTP with size limits, checksum verification, timeouts and retries."""

import hashlib
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import httpx2

from pawl.core.adapters.artifacts.source import SourceUnavailable
from pawl.core.adapters.deadlines import root_cause
from pawl.core.adapters.download_retries import REQUIRED, RetryPolicy
from pawl.core.adapters.pages import is_secure_url
from pawl.core.kubeconfig.http_clients import async_http_client
from pawl.core.model.errors import ArtifactError
from pawl.core.ports.artifacts import ArtifactProgress, Download, ProgressCallback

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
        base: str,
        into: Path,
        report: ProgressCallback,
        retries: RetryPolicy = REQUIRED,
    ) -> None:
        self._client, self._retries = client, retries
        self.base, self.into, self.report = base, into, report

    async def read(self, relative_path: str, max_bytes: int = MAX_SMALL) -> bytes:
        """Download a file of up to `max_bytes` bytes into memory; raise FileMissing if it does not
        exist."""

        async def receive(response: httpx2.Response) -> bytes:
            data = bytearray()
            async for chunk in response.aiter_bytes():
                data += chunk
                if len(data) > max_bytes:
                    raise SourceUnavailable(
                        f"{self.base}/{relative_path} is larger than {max_bytes} bytes"
                    )
            return bytes(data)

        return await self._get(relative_path, receive)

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
        name = name or relative_path.rsplit("/", 1)[-1]
        target = self.into / name

        async def receive(response: httpx2.Response) -> str:
            digest, done, started = hashlib.new(kind), 0, time.monotonic()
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
            return digest.hexdigest()

        actual, algorithm = await self._get(relative_path, receive), kind.replace("sha", "SHA-")
        if expected_digest and actual != expected_digest:
            target.unlink()
            raise checksum_mismatch(
                f"{self.base}/{relative_path}",
                f"its {algorithm} is {actual}, but the published checksum is {expected_digest}",
            )
        return target, actual

    async def _get[T](
        self, relative_path: str, receive: Callable[[httpx2.Response], Awaitable[T]]
    ) -> T:
        """Pass the response for a file to `receive`, and start again after a temporary error.

        Raises:
            SourceUnavailable: The error is permanent, or the last attempt has failed.
        """
        url, retries = f"{self.base}/{relative_path}", self._retries
        errors: list[Exception] = []
        while True:
            response = None
            try:
                request = self._client.build_request("GET", url, timeout=retries.timeout)
                # The client's timeouts restart with each redirect and each byte of a header.
                with anyio.fail_after(retries.connect_seconds + retries.read_seconds):
                    response = await self._client.send(request, stream=True)
                return await receive(response.raise_for_status())
            except (TimeoutError, httpx2.HTTPError) as error:
                errors.append(error)
                failure = self._describe_failure(url, error, response)
                if (delay := retries.next_delay(errors)) is None:
                    raise failure from error
            finally:
                if response is not None:
                    await response.aclose()
            self.report(ArtifactProgress(text=f"{failure}; retrying", transient=True))
            await anyio.sleep(delay)

    def _describe_failure(
        self, url: str, error: Exception, response: httpx2.Response | None
    ) -> SourceUnavailable:
        is_timeout = isinstance(error, TimeoutError | httpx2.TimeoutException)
        reason = "timed out" if is_timeout else root_cause(error)
        if response is None:
            if isinstance(error, httpx2.TooManyRedirects):
                return SourceUnavailable(f"the request for {url} failed ({reason})")
            return SourceUnavailable(f"{self.base} cannot be reached ({reason})")
        if response.is_success:
            return SourceUnavailable(f"the download of {url} was interrupted ({reason})")
        if response.status_code == httpx2.codes.NOT_FOUND:
            return FileMissing(f"{url} does not exist")
        if response.status_code == httpx2.codes.FORBIDDEN:
            # pkgs.k8s.io returns 403 for a missing file (kubernetes/release#3584).
            return FileMissing(f"{url} does not exist, or access is denied (HTTP 403)")
        return SourceUnavailable(f"{url} returned HTTP {response.status_code}")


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

    async with async_http_client(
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
