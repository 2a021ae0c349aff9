"""Download the official CoreDNS and crictl binaries, which only labs need, from GitHub."""

import re
import tarfile
from pathlib import Path

import anyio

from pawl.core.adapters.artifacts.source import Files, Provided, Request, SourceUnavailable
from pawl.core.adapters.artifacts.transfer import Transfer, download_client
from pawl.core.ports.artifacts import ProgressCallback

_ARCHIVES = {
    "coredns": ("coredns/coredns", "coredns_{version}_linux_{arch}.tgz"),
    "crictl": ("kubernetes-sigs/cri-tools", "crictl-v{version}-linux-{arch}.tar.gz"),
}
"""The repository and the release archive of each binary. ARCHIVE.sha256 has the checksum."""


class GitHubRelease:
    """The `github` artifact source. Tests replace `location` with a local server."""

    name = "github"

    def __init__(self, cache_root: Path, location: str = "https://github.com") -> None:
        self.location = location

    async def provide(self, request: Request, into: Path, report: ProgressCallback) -> Provided:
        binary = request.components[0].name
        if binary not in _ARCHIVES:
            raise SourceUnavailable(f"this source has only {' and '.join(_ARCHIVES)}")
        repository, pattern = _ARCHIVES[binary]
        name = pattern.format(version=request.version, arch=request.platform.arch)
        path = f"{repository}/releases/download/v{request.version}/{name}"
        async with download_client() as client:
            transfer = Transfer(client, self.location, into, report)
            checksum = re.match(rb"[0-9a-f]{64}\b", await transfer.read(f"{path}.sha256"))
            if checksum is None:
                raise SourceUnavailable(f"{self.location}/{path}.sha256 contains no checksum")
            archive, _ = await transfer.fetch_file(path, f"sha256:{checksum[0].decode()}")
        await anyio.to_thread.run_sync(_extract, archive, into / binary)
        verified_by = f"the upstream checksum file at {self.location}"
        return {binary: Files({binary: into / binary}, verified_by)}


def _extract(archive: Path, target: Path) -> None:
    with tarfile.open(archive) as tar:
        for member in tar:
            if member.name == target.name and (content := tar.extractfile(member)):
                target.write_bytes(content.read())
                return
    raise SourceUnavailable(f"{archive.name} does not contain {target.name}")
