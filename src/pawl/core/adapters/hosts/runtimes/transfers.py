"""Transfer release files to a host. The host downloads them, and pawl uploads them if it cannot."""

import asyncio
import logging
import math
import posixpath
from collections.abc import Sequence
from urllib.parse import urlsplit

from pawl.core.adapters.hosts import scripts
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.model.errors import StepFailed
from pawl.core.model.packages import PACKAGE_SUFFIXES
from pawl.core.ports.hosts import StagedFile

log = logging.getLogger(__name__)

DOWNLOAD = scripts.load("write", "digest", "download")
UNPACK = scripts.load("write", "unpack_packages")
MAX_CONCURRENT_UPLOADS = 2
"""More uploads would not be faster, because one CPU core of the workstation encrypts them all."""


class Transfers:
    """Transfers files to hosts, with a timeout of `seconds` for each file."""

    def __init__(self, hosts: SshHosts, seconds: float) -> None:
        self._hosts, self._seconds = hosts, seconds
        self._uploads = asyncio.Semaphore(MAX_CONCURRENT_UPLOADS)
        self._failed: set[tuple[str, str]] = set()
        """The host and server of each failed download, so that a firewall causes one timeout."""

    async def transfer(self, host: str, directory: str, files: Sequence[StagedFile]) -> None:
        """Put files in a directory on a host, or raise `StepFailed`. Binaries that the host can
        extract from the packages are not transferred separately."""
        packages = [f for f in files if f.name.endswith(PACKAGE_SUFFIXES)]
        others = [f for f in files if f not in packages]
        for file in packages:
            await self._transfer_file(host, directory, file)
        if packages:
            argv = ["/bin/sh", "-c", UNPACK, "sh", directory, *(f.name for f in others)]
            extracted = (await self._hosts.run(host, argv, seconds=self._seconds)).split()
            others = [f for f in others if f.name not in extracted]
        for file in others:
            await self._transfer_file(host, directory, file)

    async def _transfer_file(self, host: str, directory: str, file: StagedFile) -> None:
        if file.path is None:
            raise StepFailed(
                f"{file.name} was already staged on {host}, but has been modified since"
            )
        target = posixpath.join(directory, file.name)
        if not await self._download(host, file, target):
            async with self._uploads:  # The timeout starts after this wait.
                await self._hosts.send(host, file.path, target)

    async def _download(self, host: str, file: StagedFile, target: str) -> bool:
        """Download a file on the host, and return whether it has the expected checksum."""
        source = file.download
        if source is None or (host, server := urlsplit(source.url).netloc) in self._failed:
            return False
        limits = (str(file.size), str(math.ceil(self._seconds)))
        argv = ["/bin/sh", "-c", DOWNLOAD, "sh", target, file.sha256, *limits, source.member]
        result = await self._hosts.connections.run(
            host, argv, timeout=2 * self._seconds, stdin=f"{source.url}\n"
        )
        if result.code != 0:
            self._failed.add((host, server))
            message = "%s cannot download %s from %s, so pawl uploads the files: %s"
            log.info(message, host, file.name, server, result.error_line)
        return result.code == 0
