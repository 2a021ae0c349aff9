"""Install prebuilt Kubernetes binaries from conda-forge with micromamba, for test clusters.

conda-forge compiles the upstream source itself, so its binaries differ from the official releases.
The resolver therefore serves them only to configurations that list this source. The package
contents are defined in https://github.com/conda-forge/kubernetes-feedstock.
"""

import re
import shutil
import subprocess
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import anyio
import msgspec

from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.adapters.artifacts.source import Files, Provided, Request, SourceUnavailable
from pawl.core.adapters.call_log import log_exit
from pawl.core.model.binaries import WITHOUT_ETCDUTL
from pawl.core.model.errors import ArtifactError
from pawl.core.model.text import single_line
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import ArtifactProgress, ProgressCallback

PACKAGES = {
    "kube-apiserver": "kubernetes-server",
    "kube-controller-manager": "kubernetes-server",
    "kube-scheduler": "kubernetes-server",
    "kubelet": "kubernetes-node",
    "kube-proxy": "kubernetes-node",
    "kubeadm": "kubernetes-node",
    "kubectl": "kubernetes-client",
    "etcd": "etcd",
}
"""The conda package that contains each component."""
VERIFIED_BY = "the checksum in conda-forge's index, for a build that is not the official release"
TIMEOUT = 600.0
"""Seconds after which micromamba is stopped."""
_CHECKSUM_MISMATCH = re.compile(r"SHA256 doesn't match|incorrect download", re.IGNORECASE)


class _Package(msgspec.Struct):
    version: str


class _SearchResult(msgspec.Struct):
    pkgs: tuple[_Package, ...] = ()


class _SearchOutput(msgspec.Struct):
    result: _SearchResult


class CondaForge:
    """The `conda-forge` artifact source. Tests replace `channel` with a local directory."""

    name = "conda-forge"
    location = "micromamba"

    def __init__(
        self,
        cache_root: Path | None = None,
        *,
        channel: str = "conda-forge",
        micromamba: str = "micromamba",
    ) -> None:
        """Create the source. The channel's index is slow to load, so `cache_root` caches it."""
        self._index_cache = cache_root / "conda-index" if cache_root else None
        self._channel = channel
        self._micromamba = micromamba

    @property
    def is_installed(self) -> bool:
        return shutil.which(self._micromamba) is not None

    async def provide(self, request: Request, into: Path, report: ProgressCallback) -> Provided:
        old_etcd = request.project == "etcd" and request.version.minor_line == WITHOUT_ETCDUTL
        if request.project != "kubernetes" and not old_etcd:
            raise SourceUnavailable(
                "the lab installs only Kubernetes and etcd 3.4 from conda-forge"
            )
        if request.platform != Platform.here():
            raise SourceUnavailable(
                f"micromamba installs for this machine only, not for {request.platform}"
            )
        packages = sorted({f"{PACKAGES[c.name]}=={request.version}" for c in request.components})
        report(ArtifactProgress(text=f"installing {request} from conda-forge", transient=True))
        try:
            prefix = await self.install(into, *packages)
        except SourceUnavailable as error:
            if _CHECKSUM_MISMATCH.search(str(error)):
                raise ArtifactError(
                    f"The package for {request} does not match the checksum in conda-forge's "
                    f"index: {error}. Check your proxy or conda mirror, then try again."
                ) from error
            raise SourceUnavailable(f"cannot install {request}: {error}") from error
        paths = {name: prefix / "bin" / name for c in request.components for name in c.binaries}
        if missing := [name for name, path in paths.items() if not path.is_file()]:
            raise SourceUnavailable(f"the packages of {request.version} lack {', '.join(missing)}")
        return {
            c.name: Files({name: paths[name] for name in c.binaries}, VERIFIED_BY)
            for c in request.components
        }

    async def install(self, into: Path, *packages: str) -> Path:
        """Install packages below `into` without their dependencies, and return the prefix."""
        prefix = into / "environment"
        options = ("--yes", "--no-deps", "--skip-run-link-scripts", "--prefix", str(prefix))
        await self._run(into / "root", "create", *options, *packages)
        return prefix

    async def releases(self) -> set[Version]:
        """Return the Kubernetes releases for which the channel has all packages.

        The result is empty if micromamba is not installed or the channel is unreachable.
        """
        packages = {name for name in PACKAGES.values() if name.startswith("kubernetes-")}
        try:
            with tempfile.TemporaryDirectory(prefix="pawl-micromamba-") as root:
                per_package = [await self._search(Path(root), name) for name in packages]
        except SourceUnavailable, msgspec.MsgspecError:
            return set()
        return set.intersection(*per_package)

    async def _search(self, root: Path, package: str) -> set[Version]:
        output = await self._run(root, "search", "--json", package)
        versions = set()
        for found in msgspec.json.decode(output, type=_SearchOutput).result.pkgs:
            with suppress(ValueError):  # a prerelease in conda's notation
                versions.add(Version.parse(found.version))
        return versions

    async def _run(self, root: Path, *arguments: str) -> bytes:
        """Run micromamba with `root` as its cache, and return its output or raise
        SourceUnavailable."""
        if not self.is_installed:
            raise SourceUnavailable("micromamba is not installed")
        link = root / "pkgs" / "cache"
        if self._index_cache and not link.is_symlink():
            self._index_cache.mkdir(parents=True, exist_ok=True)
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(self._index_cache)
        command = [self._micromamba, *arguments, "--root-prefix", str(root)]
        command += ["--override-channels", "--channel", self._channel]
        started = time.monotonic()
        with anyio.move_on_after(TIMEOUT):
            done = await anyio.run_process(command, stdin=subprocess.DEVNULL, check=False)
            log_exit(command, done.returncode, started)
            if done.returncode:
                message = " ".join(done.stderr.decode(errors="replace").split())[-400:]
                raise SourceUnavailable(single_line(f"micromamba failed: {message}"))
            return done.stdout
        raise SourceUnavailable(f"micromamba did not finish within {TIMEOUT:g} s")
