"""Downloads and caches the third-party software that tests run."""

import os
import shutil
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio

from lab.artifacts import lab_store
from lab.sources.conda import CondaForge
from lab.sources.gobuild import GoModules
from lab.sources.gomodule import pinned_go_mod
from lab.sources.operators import CHAOS_MESH, CHAOS_MESH_API
from pawl.core.adapters.files import cache_home, flock


def conda_package(name: str, version: str) -> Path:
    """Return the installation prefix of a conda-forge package."""

    async def download(work: Path) -> Path:
        return await CondaForge(lab_store().cache.root).install(work, f"{name}=={version}")

    return _cached(f"{name}-{version}", download)


def go_module_directory(module: str, version: str, directory: str) -> Path:
    """Return one directory of a Go module."""

    async def download(work: Path) -> Path:
        go = await GoModules(work, go_cache=os.environ.get("PAWL_GO_CACHE", "")).toolchain(work)
        source = await go.download(module, version)
        return Path(shutil.copytree(source / directory, work / "copy"))

    return _cached(f"{Path(module).name}-{version}-{Path(directory).name}", download)


def chaos_controller_manager() -> Path:
    """Return the Chaos Mesh controller's binary, built without optimization to save time."""
    module, version = CHAOS_MESH

    async def build(work: Path) -> Path:
        go = await GoModules(work, go_cache=os.environ.get("PAWL_GO_CACHE", "")).toolchain(work)
        path = await go.run("list", "-m", "-f", "{{.GoMod}}", f"{module}@{version}")
        upstream = await anyio.Path(path.strip()).read_text()
        (work / "go.mod").write_text(pinned_go_mod(upstream, {module: version}, CHAOS_MESH_API))
        flags = ("-mod=mod", "-buildvcs=false", "-gcflags=all=-dwarf=false -N -l")
        await go.run("build", *flags, "-o", "binary", f"{module}/cmd/chaos-controller-manager")
        return work / "binary"

    return _cached(f"chaos-controller-manager-{version}", build)


def _cached(name: str, download: Callable[[Path], Awaitable[Path]]) -> Path:
    target = cache_home() / "third-party" / name
    with flock(target.with_name(".lock")):
        if not target.exists():
            with tempfile.TemporaryDirectory(dir=target.parent) as work:
                anyio.run(download, Path(work)).rename(target)
    return target
