"""Build and cache prometheus-operator, kube-state-metrics and the Chaos Mesh controller.

As in ecosystem.py, the projects are unmodified, share their libraries and are not optimized.
"""

import hashlib
import shutil
from pathlib import Path

from lab.sources.ecosystem import BUILD_FLAGS, build_once
from lab.sources.gobuild import GoModules
from lab.sources.gomodule import pinned_go_mod
from pawl.core.adapters.files import cache_home

OPERATOR = ("github.com/prometheus-operator/prometheus-operator", "v0.91.0")
STATE_METRICS = ("k8s.io/kube-state-metrics/v2", "v2.19.1")
CHAOS_MESH = ("github.com/chaos-mesh/chaos-mesh", "v0.9.1-0.20260902003049-47411975a8cb")
"""A commit of Chaos Mesh 2. Its module path lacks /v2, so Go cannot select its release tags."""
CHAOS_MESH_API = f"{CHAOS_MESH[0]}/api => {CHAOS_MESH[0]}/api v0.0.0-20260906172039-d70b66ad97ac"
"""The go.mod replacement that selects a compatible version of the separate `api` module."""
_CHAOS_MESH_RUNTIME = "sigs.k8s.io/controller-runtime@v0.21.0"
"""The version that Chaos Mesh requires. The webhook API of the operator's version differs."""
_MANIFESTS = {
    "operator-crds": (OPERATOR, "example/prometheus-operator-crd"),
    "operator": (OPERATOR, "example/rbac"),
    "kube-state-metrics": (STATE_METRICS, "examples/standard"),
    "chaos-mesh-crds": (CHAOS_MESH, "config/crd/bases"),
}


def ensure() -> Path:
    """Return the directory with bin/COMMAND and manifests/NAME. Build it if it is not cached.

    Raises:
        GoFailed: A module could not be downloaded, verified or compiled.
    """
    key = hashlib.sha256(repr((_MANIFESTS, CHAOS_MESH_API, BUILD_FLAGS)).encode()).hexdigest()[:20]
    return build_once(cache_home() / "operators" / key, _build)


async def _build(builds: GoModules, draft: Path) -> None:
    go = await builds.toolchain(draft / "work")
    sources = {}
    for name, (project, directory) in _MANIFESTS.items():
        sources[project] = await go.download(*project)
        shutil.copytree(sources[project] / directory, draft / "manifests" / name)
    # The go.mod of Chaos Mesh pins all Kubernetes libraries.
    upstream = (sources[CHAOS_MESH] / "go.mod").read_text()
    go_mod = pinned_go_mod(upstream, dict(sources.keys()), CHAOS_MESH_API)
    (draft / "work/go.mod").write_text(go_mod)
    commands = (f"{OPERATOR[0]}/cmd/{name}" for name in ("operator", "prometheus-config-reloader"))
    monitoring = (*commands, STATE_METRICS[0])
    chaos = f"{CHAOS_MESH[0]}/cmd/chaos-controller-manager"
    await go.run("list", "-mod=mod", "-deps", *monitoring, chaos)  # selects the shared versions
    await go.run("build", *BUILD_FLAGS, "-o", f"{draft}/bin/", *monitoring)
    await go.run("mod", "edit", f"-replace=sigs.k8s.io/controller-runtime={_CHAOS_MESH_RUNTIME}")
    await go.run("build", *BUILD_FLAGS, "-o", f"{draft}/bin/", chaos)
