"""Build the unmodified upstream commands from Go modules (see gomodule.py for the method).

By default, the Go caches are private and temporary, because building two Kubernetes minor versions
grows them to 10 GB for only about 600 MB of binaries. They are removed after a successful build.
They are kept after an interrupted build, so that the next attempt can resume.
Only one build runs per cache, because concurrent builds would slow each other down.
"""

import contextlib
import os
import re
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any
lazy import json

import anyio
import msgspec

from lab.sources import plugins
from lab.sources.gomodule import (
    TAGS,
    compiler_flags,
    go_at_least,
    go_directive,
    link_flags,
    main_packages,
    throwaway_go_mod,
    upstream_modules,
)
from lab.sources.gorun import Go, GoFailed, PackageCounter
from pawl.core.adapters.artifacts.catalog import MODULES, Platform
from pawl.core.adapters.artifacts.source import Files, Provided, Request, SourceUnavailable
from pawl.core.adapters.files import flock, lock_with_progress, remove_tree
from pawl.core.model.errors import ArtifactError
from pawl.core.ports.artifacts import ArtifactProgress, ProgressCallback

REQUIRED_FREE_BYTES = {"kubernetes": 9 << 30, "coredns": 5 << 30}
DEFAULT_REQUIRED_FREE_BYTES = 2 << 30
"""Free disk space in bytes that a build requires for its private Go caches and binaries.

Measured use was 6.5 GB for Kubernetes 1.36, 1.2 GB for etcd 3.6 and 1.3 GB for kube-state-metrics
2.15. The rest is a safety margin.
"""

MAX_CACHE = 12 << 30
"""The size in bytes above which the private Go caches are emptied before the next build."""

GOGC = "400"
"""GOGC for the Go compilers. They are short-lived, so frequent garbage collection is wasted."""

_UNVERIFIED = ("SECURITY ERROR", "checksum mismatch", "has been modified")
"""Phrases in go's output that mean a module does not match go.sum or the checksum database."""


class _Download(msgspec.Struct, rename="pascal"):
    """The output of `go mod download -json` for one module."""

    path: str
    go_mod: str = ""
    dir: str = ""
    error: str = ""


class GoModules:
    """The `build` artifact source, which compiles binaries with the local Go toolchain."""

    name = "build"

    def __init__(
        self, cache_root: Path, *, go_cache: str = "", keep: bool = False, go: str = "go"
    ) -> None:
        """Create the source.

        Args:
            go_cache: "" for private Go caches, "default" for those of `go env`, or a directory
                whose `mod` and `build` subdirectories are used. Only private caches are ever
                removed.
            keep: Keep the private caches for another build. The caller must then call `clean`.
        """
        # This directory is deleted recursively and PAWL_CACHE may be shared, so its name must be
        # specific to pawl.
        self._root = cache_root / "pawl-go-caches"
        self._lock = cache_root / "build.lock"
        self._go_cache = go_cache
        self._keep = keep
        self._go = go

    @property
    def location(self) -> str:
        return "Go modules"

    async def provide(self, request: Request, into: Path, report: ProgressCallback) -> Provided:
        if shutil.which(self._go) is None:
            raise SourceUnavailable("`go` was not found in PATH")
        if request.platform != Platform.here():
            raise SourceUnavailable(
                f"pawl builds for this machine only, not for {request.platform}"
            )
        async with lock_with_progress(self._lock, "is building", report):
            provided = await self._build(request, into, report)
            if not self._go_cache and not self._keep:
                await anyio.to_thread.run_sync(remove_tree, self._root)
            return provided

    @property
    def build_cache(self) -> Path:
        """The private GOCACHE, which exists between a build with `keep` and `clean`."""
        return self._root / "build"

    def clean(self) -> int:
        """Remove the private caches unless a build is using them; return the bytes freed."""
        with flock(self._lock, wait=False) as locked:
            if not locked:
                return 0
            freed = size_of_tree(self._root)
            remove_tree(self._root)
            return freed

    async def toolchain(self, work: Path, **environment: str) -> Go:
        """Return a go command that runs in `work`, uses this source's caches and verifies
        downloads."""
        go = Go(self._go, work, self._environment() | environment)
        await self._require_checksum_database(go)
        return go

    async def _build(self, request: Request, into: Path, report: ProgressCallback) -> Provided:
        await anyio.to_thread.run_sync(self._ensure_disk_space, request)
        work = self._root / "work"
        remove_tree(work)
        work.mkdir(parents=True)
        try:
            go = await self.toolchain(work)
            upstream, go_sum_text, module_dirs = await self._download_upstream(go, request, report)
            await self._require_go_version(go, request, upstream)
            changed = {}
            if request.project == "coredns":
                changed[MODULES["coredns"]] = "./coredns"
                source = module_dirs[MODULES["coredns"]]
                await anyio.to_thread.run_sync(
                    plugins.copy_with_minimal_plugins, source, work / "coredns"
                )
            (work / "go.mod").write_text(
                throwaway_go_mod(request.project, request.version, upstream, changed)
            )
            # Use upstream's go.sum, so that every module is checked against the hash that upstream
            # pinned.
            (work / "go.sum").write_text(go_sum_text)
            packages = main_packages(request.components)
            report(ArtifactProgress(text=f"building {request} from Go modules", transient=True))
            counter = PackageCounter(f"building {request.project} {request.version}", report)
            listed = await go.run(
                *("list", "-mod=mod", "-trimpath", "-deps", "-f", "{{.Stale}}"),
                *compiler_flags(request.project),
                *("-tags", TAGS.get(request.project, "")),
                *packages.values(),
                line=counter.downloading,
            )
            if self._go_cache:
                # Other processes can write to a shared cache, so verify the extracted modules.
                await go.run("mod", "verify")
            counter.total = listed.split().count("true")
            outputs = {name: into / _binary_name(package) for name, package in packages.items()}
            async with counter.watching(outputs):
                await go.run(
                    *("build", "-mod=mod", "-v", "-trimpath", "-buildvcs=false"),
                    *compiler_flags(request.project),
                    *("-ldflags", link_flags(request.project, request.version)),
                    *("-tags", TAGS.get(request.project, "")),
                    *("-o", f"{into}{os.sep}"),
                    *packages.values(),
                    line=counter.compiled,
                )
        except GoFailed as error:
            if any(sign in str(error) for sign in _UNVERIFIED):
                raise ArtifactError(
                    f"Go could not verify the modules for {request}: {error}. No other source was "
                    "tried. Check the module proxy and any shared module cache for tampering."
                ) from error
            raise SourceUnavailable(f"the build failed: {error}") from error
        finally:
            remove_tree(work)
        method = "Go's checksum database, for the source of a local build"
        return {
            c.name: Files({n: outputs[n] for n in c.binaries}, method) for c in request.components
        }

    async def _download_upstream(
        self, go: Go, request: Request, report: ProgressCallback
    ) -> tuple[dict[str, str], str, dict[str, Path]]:
        """Download the upstream Go modules.

        Returns:
            The go.mod text of each module, the merged go.sum text, and each module's directory.
        """
        modules = upstream_modules(request.project, request.components)
        module_versions = [f"{module}@v{request.version}" for module in modules]
        report(ArtifactProgress(text=f"downloading {', '.join(module_versions)}", transient=True))
        out = await go.run("mod", "download", "-json", *module_versions, may_fail=True)
        errors = " ".join(item.error for item in _json_stream(out))
        if required := re.search(r"requires go >= (\d+\.\d+\.\d+)", errors):
            # Only this build uses the newer Go, which older projects may not support.
            go.use_toolchain(required[1])
            out = await go.run("mod", "download", "-json", *module_versions, may_fail=True)
        texts: dict[str, str] = {}
        go_sum_text: list[str] = []
        module_dirs: dict[str, Path] = {}
        for item in _json_stream(out):
            if item.error or not item.go_mod:
                raise GoFailed(f"module {item.path} v{request.version}: {item.error.strip()}")
            texts[item.path] = await anyio.Path(item.go_mod).read_text()
            module_dirs[item.path] = Path(item.dir)
            sum_file = anyio.Path(item.dir, "go.sum")
            if await sum_file.is_file():
                go_sum_text += (await sum_file.read_text()).splitlines()
        if missing := set(modules) - set(texts):
            raise SourceUnavailable(f"Go could not download {', '.join(sorted(missing))}")
        return texts, "".join(f"{line}\n" for line in dict.fromkeys(go_sum_text)), module_dirs

    async def _require_go_version(
        self, go: Go, request: Request, upstream: Mapping[str, str]
    ) -> None:
        installed = (await go.run("env", "GOVERSION")).strip()
        for text in upstream.values():
            required = go_directive(text)
            if not go_at_least(installed, required):
                raise SourceUnavailable(
                    f"{request.project} {request.version} needs Go {required} or newer, and "
                    f"{shutil.which(self._go)} is {installed or 'unknown'}: install Go {required}"
                )

    async def _require_checksum_database(self, go: Go) -> None:
        """Raise ArtifactError if Go's checksum database is disabled (GOSUMDB=off)."""
        if (await go.run("env", "GOSUMDB")).strip() == "off":
            raise ArtifactError(
                "GOSUMDB is off, so Go would not verify downloaded modules, and pawl does not "
                "build unverified code. Unset it (`go env -u GOSUMDB`, `unset GOSUMDB`), or set it "
                "to a reachable checksum database."
            )

    def _ensure_disk_space(self, request: Request) -> None:
        if not self._go_cache and size_of_tree(self._root) > MAX_CACHE:
            remove_tree(self._root)
        self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
        free, required = (
            shutil.disk_usage(self._root).free,
            REQUIRED_FREE_BYTES.get(request.project, DEFAULT_REQUIRED_FREE_BYTES),
        )
        if free < required and not self._go_cache:
            raise SourceUnavailable(
                f"a build of {request.project} needs {required >> 30} GiB free in {self._root}, "
                "but "
                f"only {free / (1 << 30):.1f} GiB is available; free up space or set PAWL_CACHE"
            )

    def _environment(self) -> dict[str, str]:
        environment = dict(os.environ)
        environment |= {
            "CGO_ENABLED": "0",
            "GOTOOLCHAIN": "local",
            "GOWORK": "off",
            "GOFLAGS": "-modcacherw",
            "GOGC": GOGC,
            # These variables exempt modules from verification. No upstream module may be exempt.
            "GOPRIVATE": "none",
            "GONOSUMDB": "none",
            "GOINSECURE": "none",
        }
        if self._go_cache != "default":
            root = Path(self._go_cache) if self._go_cache else self._root
            environment |= {"GOMODCACHE": str(root / "mod"), "GOCACHE": str(root / "build")}
        return environment


class SingleBuild(GoModules):
    """The build source for `artifacts.sources`. PAWL_GO_CACHE selects its `go_cache`."""

    KEEP = False

    def __init__(self, cache_root: Path) -> None:
        super().__init__(cache_root, go_cache=os.environ.get("PAWL_GO_CACHE", ""), keep=self.KEEP)


class BatchBuild(SingleBuild):
    """Keeps the private Go caches for further builds. The caller must call `clean` at the end."""

    KEEP = True


def _binary_name(package: str) -> str:
    """Return the name that `go build` gives a package's binary, ignoring a /vN path suffix."""
    elements = package.split("/")
    return elements[-2] if re.fullmatch(r"v\d+", elements[-1]) else elements[-1]


def _json_stream(text: str) -> list[_Download]:
    """Parse the concatenated JSON objects that `go mod download -json` prints."""
    decoder, found, at = json.JSONDecoder(), [], 0
    while at < len(text):
        if text[at].isspace():
            at += 1
            continue
        value: Any
        value, at = decoder.raw_decode(text, at)
        found.append(msgspec.convert(value, _Download))
    return found


def size_of_tree(path: Path) -> int:
    """Return the total size in bytes of the files below `path`, ignoring any that disappear."""
    total = 0
    for directory, _, names in os.walk(path):
        for name in names:
            with contextlib.suppress(OSError):
                total += os.lstat(os.path.join(directory, name)).st_size
    return total
