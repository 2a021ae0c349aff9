"""Build and cache the kOps command for the kOps tests. It is unmodified, but not optimized."""

from pathlib import Path

from lab.sources.ecosystem import BUILD_FLAGS, build_once
from lab.sources.gobuild import GoModules
from lab.sources.gomodule import pinned_go_mod
from pawl.core.adapters.files import cache_home

MODULE, VERSION = "k8s.io/kops", "1.36.2"


def ensure() -> Path:
    """Return the directory that contains `kops`. Build it if it is not cached.

    Raises:
        GoFailed: A module could not be downloaded, verified or compiled.
    """
    return build_once(cache_home() / "kops" / VERSION, _build)


async def _build(builds: GoModules, draft: Path) -> None:
    go = await builds.toolchain(draft / "work")
    source = await go.download(MODULE, f"v{VERSION}")
    go_mod = pinned_go_mod((source / "go.mod").read_text(), {MODULE: f"v{VERSION}"})
    (draft / "work/go.mod").write_text(go_mod)
    await go.run("build", *BUILD_FLAGS, "-o", str(draft / "kops"), f"{MODULE}/cmd/kops")
