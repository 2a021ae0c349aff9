"""Build and run the Go source analyzer in `goread/`, which needs only the standard library."""

import functools
import hashlib
import json
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from .result_cache import cached

HERE = Path(__file__).resolve().parent / "goread"

K = "k8s.io/kubernetes"
COMPONENTS = {
    "kube-apiserver": (
        f"{K}/cmd/kube-apiserver/app/options:ServerRunOptions.Flags",
        f"{K}/cmd/kube-apiserver/app:NewAPIServerCommand",
    ),
    "kube-controller-manager": (
        f"{K}/cmd/kube-controller-manager/app/options:KubeControllerManagerOptions.Flags",
        f"{K}/cmd/kube-controller-manager/app:NewControllerManagerCommand",
        f"{K}/pkg/controller/apis/config/v1alpha1:",
        "k8s.io/kube-controller-manager/config/v1alpha1:",
    ),
    "kube-scheduler": (
        f"{K}/cmd/kube-scheduler/app/options:Options.Flags",
        f"{K}/cmd/kube-scheduler/app/options:Options.initFlags",
        f"{K}/cmd/kube-scheduler/app:NewSchedulerCommand",
    ),
    "kubelet": (
        f"{K}/cmd/kubelet/app/options:KubeletFlags.AddFlags",
        f"{K}/cmd/kubelet/app/options:AddKubeletConfigFlags",
        f"{K}/cmd/kubelet/app/options:AddGlobalFlags",
        f"{K}/cmd/kubelet/app:NewKubeletCommand",
        f"{K}/pkg/kubelet/apis/config/v1beta1:",
    ),
    "kube-proxy": (
        f"{K}/cmd/kube-proxy/app:Options.AddFlags",
        f"{K}/cmd/kube-proxy/app:NewProxyCommand",
        f"{K}/pkg/proxy/apis/config/v1alpha1:",
    ),
}
"""The entry points that register each component's flags, as "PACKAGE:FUNCTION".

An entry without a function is read only for default values.
"""

GATES = {
    f"{K}/pkg/features": "kubernetes",
    "k8s.io/apiserver/pkg/features": "apiserver",
    "k8s.io/apiextensions-apiserver/pkg/features": "apiextensions",
    "k8s.io/component-base/metrics/features": "component-base",
    "k8s.io/component-base/logs/api/v1": "component-base",
    "k8s.io/component-base/zpages/features": "component-base",
    "k8s.io/controller-manager/pkg/features": "controller-manager",
    "k8s.io/client-go/features": "client-go",
    f"{K}/cmd/kubeadm/app/features": "kubeadm",
}


def source() -> dict[str, str]:
    """Return the analyzer's Go source files by name."""
    return {path.name: path.read_text() for path in sorted(HERE.glob("*.go"))}


@functools.cache
def build_analyzer() -> Path:
    """Build the analyzer. The binary is cached under the hash of its source."""
    digest = hashlib.sha256(json.dumps(source()).encode()).hexdigest()
    binary = Path(tempfile.gettempdir()) / f"pawl-goread-{os.getuid()}-{digest[:16]}"
    if not binary.exists():
        subprocess.run(
            ["go", "build", "-o", str(binary), "."],
            cwd=HERE,
            check=True,
            env=dict(os.environ, GOFLAGS="", GOWORK="off", CGO_ENABLED="0"),
        )
    return binary


def read(roots: dict[str, Path], verb: str, *args: str) -> Any:
    """Run the analyzer and return its result.

    `roots` maps import path prefixes to module cache directories, whose names end with the version.
    """
    query = [verb, *args]

    def run_analyzer() -> str:
        root_flags = [
            word for root in roots.items() for word in ("-root", "=".join(map(str, root)))
        ]
        argv = [str(build_analyzer()), *root_flags, *query]
        return subprocess.run(argv, capture_output=True, text=True, check=True).stdout

    versions = {prefix: directory.name for prefix, directory in roots.items()}
    return json.loads(cached([source(), versions, query], run_analyzer))
