"""Build and cache KWOK, which reports the status of nodes and pods without running containers."""

import shutil
from pathlib import Path

from lab.sources.ecosystem import BUILD_FLAGS, build_once
from lab.sources.gobuild import GoModules
from pawl.core.adapters.files import cache_home

MODULE, VERSION = "sigs.k8s.io/kwok", "v0.8.0"


def ensure() -> Path:
    """Return the directory with `kwok` and its default `stages`. Build it if it is not cached.

    Raises:
        GoFailed: A module could not be downloaded, verified or compiled.
    """
    return build_once(cache_home() / "kwok" / VERSION, _build)


async def _build(builds: GoModules, draft: Path) -> None:
    go = await builds.toolchain(draft / "work")
    source = await go.download(MODULE, VERSION)
    shutil.copytree(source / "kustomize/stage", draft / "stages")
    await go.run("mod", "init", "kwok-build")
    await go.run("get", f"{MODULE}@{VERSION}")
    await go.run("build", *BUILD_FLAGS, "-o", f"{draft}/", f"{MODULE}/cmd/kwok")
