"""Build and cache the third-party applications of the `ecosystem` shard.

The Go projects are unmodified, but differ from their official binaries in two ways that shorten the
build: they share one version of each library, and they are not optimized. Their release manifests
come from the same Go modules. Traefik comes from conda-forge.
"""

import hashlib
import os
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio

from lab.artifacts import lab_store
from lab.sources.conda import CondaForge
from lab.sources.gobuild import GoModules
from lab.sources.gomodule import pinned_go_mod
from pawl.core.adapters.files import cache_home, flock, remove_tree

TRAEFIK = "3.7.1"
PROJECTS = {
    "flannel": ("github.com/flannel-io/flannel", "0.27.4", "", "Documentation/kube-flannel.yml"),
    "cloudnative-pg": (
        *("github.com/cloudnative-pg/cloudnative-pg", "1.27.1"),
        *("/cmd/manager", "releases/cnpg-1.27.1.yaml"),
    ),
    "metrics-server": ("sigs.k8s.io/metrics-server", "0.8.0", "/cmd/metrics-server", "manifests"),
    "argocd": ("github.com/argoproj/argo-cd/v3", "3.2.0", "/cmd", "manifests/core-install.yaml"),
}
"""The Go module, version, main package and manifest path of each project."""
BUILD_FLAGS = (
    *("-mod=mod", "-trimpath", "-buildvcs=false", "-tags=netgo,osusergo", "-ldflags=-s -w"),
    *("-gcflags=all=-dwarf=false -N -l", "-gcflags=std=-dwarf=false"),
)


def ensure() -> Path:
    """Return the directory with bin/PROJECT and manifests/PROJECT. Build it if it is not cached.

    Raises:
        GoFailed: A module could not be downloaded, verified or compiled.
        SourceUnavailable: micromamba is missing or could not install Traefik.
    """
    key = hashlib.sha256(repr((TRAEFIK, PROJECTS, BUILD_FLAGS)).encode()).hexdigest()[:20]
    return build_once(cache_home() / "ecosystem" / key, _build)


def build_once(directory: Path, build: Callable[[GoModules, Path], Awaitable[None]]) -> Path:
    """Return `directory`. If it is missing, `build` fills a draft, with work/ as scratch space."""
    draft = directory.with_name("draft")
    with flock(directory.with_name(".lock")):
        if not directory.exists():
            remove_tree(draft)
            (draft / "work").mkdir(parents=True)
            builds = GoModules(directory.parent, go_cache=os.environ.get("PAWL_GO_CACHE", ""))
            anyio.run(build, builds, draft)
            remove_tree(draft / "work")
            draft.rename(directory)
            builds.clean()
    return directory


async def _build(builds: GoModules, draft: Path) -> None:
    for name in ("bin", "manifests"):
        (draft / name).mkdir()
    prefix = await CondaForge(lab_store().cache.root).install(draft / "work", f"traefik=={TRAEFIK}")
    shutil.copy(prefix / "bin/traefik", draft / "bin")
    go = await builds.toolchain(draft / "work", CGO_ENABLED="1")  # flannel contains C code
    sources = {}
    for name, (module, version, _, manifest) in PROJECTS.items():
        sources[name] = await go.download(module, f"v{version}")
        copy = shutil.copytree if (sources[name] / manifest).is_dir() else shutil.copy
        copy(sources[name] / manifest, draft / "manifests" / name)
    # Argo CD imports k8s.io/kubernetes, so its go.mod pins all Kubernetes libraries.
    argocd = (sources["argocd"] / "go.mod").read_text()
    required = {module: f"v{version}" for module, version, _, _ in PROJECTS.values()}
    (draft / "work/go.mod").write_text(pinned_go_mod(argocd, required))
    packages = {name: module + package for name, (module, _, package, _) in PROJECTS.items()}
    await go.run("list", "-mod=mod", "-deps", *packages.values())  # selects the shared versions
    for name, package in packages.items():
        await go.run("build", *BUILD_FLAGS, "-o", str(draft / "bin" / name), package)
