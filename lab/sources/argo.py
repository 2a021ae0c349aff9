"""Build and cache the Argo Workflows controller and executor for the `argo` shard.

The binaries are compiled without optimizations to shorten the build. This version has known
vulnerabilities, so run it only inside a test cluster.
"""

import os
import shutil
from pathlib import Path

from lab.sources.ecosystem import BUILD_FLAGS, build_once
from lab.sources.gobuild import GoModules
from lab.sources.gomodule import pinned_go_mod
from pawl.core.adapters.files import cache_home

MODULE, VERSION = "github.com/argoproj/argo-workflows/v4", "v4.0.5"
COMMANDS = ("workflow-controller", "argoexec")


def ensure() -> Path:
    """Return the directory with bin/COMMAND and manifests/. Build it if it is not cached.

    Raises:
        GoFailed: A module could not be downloaded, verified or compiled.
    """
    return build_once(cache_home() / "argo-workflows" / VERSION, _build)


async def _build(builds: GoModules, draft: Path) -> None:
    go = await builds.toolchain(draft / "work")
    source = await go.download(MODULE, VERSION)
    shutil.copytree(source / "manifests", draft / "manifests")
    # The published module has no signal_linux.go. The file for macOS uses only POSIX calls.
    package = shutil.copytree(source, draft / "work/argo") / "workflow/executor/osspecific"
    shutil.copy(package / "signal_darwin.go", package / "signal_linux.go")
    go_mod = pinned_go_mod(
        (source / "go.mod").read_text(), {MODULE: VERSION}, f"{MODULE} => ./argo"
    )
    (draft / "work/go.mod").write_text(go_mod)
    packages = (f"{MODULE}/cmd/{command}" for command in COMMANDS)
    await go.run("build", *BUILD_FLAGS, "-o", f"{draft / 'bin'}{os.sep}", *packages)
