"""Build the command lines and input files for each kubeadm version. Nothing here does I/O."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Mapping
from typing import Any

from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_PATCH_TARGETS, KUBEADM_UPGRADE_PHASES_SINCE
from pawl.core.ports.hosts import KubeadmPart

CONFIG_FILE = "kubeadm.conf"
"""The name of the file for `kubeadm --config`. Its extension keeps kubeadm from mistaking it for a
patch."""
PATCHES = "."
"""The directory for `kubeadm --patches`, which is kubeadm's working directory."""
_PATCH_TARGETS: dict[KubeadmPart, str] = {
    "apply": "kubeletconfiguration",
    "node": "kubeletconfiguration",
    "coredns": "corednsdeployment",
    "kube-proxy": "kubeproxydaemonset",
}


def takes_patches(part: KubeadmPart, version: str) -> bool:
    """Return whether this kubeadm version supports `--patches` for the configuration or add-on that
    the upgrade phase `part` writes."""
    return Minor.parse(version) >= KUBEADM_PATCH_TARGETS[_PATCH_TARGETS[part]]


def needs_config_file(part: KubeadmPart, version: str) -> bool:
    """Return whether kubeadm needs a `--config` file for the upgrade phase `part`. It does if pawl
    runs a phase of `kubeadm init`, which does not read ConfigMaps."""
    return part != "node" and Minor.parse(version) < KUBEADM_UPGRADE_PHASES_SINCE


def arguments(part: KubeadmPart, version: str) -> list[list[str]]:
    """Return the arguments of the kubeadm commands that perform the upgrade phase `part`, in order.

    The commands skip the preflight checks, which pawl has made, and the static pods, which pawl
    changes itself. If `kubeadm upgrade` has no phases, the equivalent `kubeadm init` phases are
    used. The bootstrap-token phase is never among them, because it would create a join token.
    """
    patches = [f"--patches={PATCHES}"] if takes_patches(part, version) else []
    skip = "--skip-phases=preflight,control-plane"
    if Minor.parse(version) >= KUBEADM_UPGRADE_PHASES_SINCE:
        if part == "apply":
            return [["upgrade", "apply", "--yes", f"v{version}", f"{skip},addon", *patches]]
        if part == "node":
            return [["upgrade", "node", f"{skip},addon", *patches]]
        return [["upgrade", "node", "phase", "addon", part, *patches]]
    config = f"--config={CONFIG_FILE}"
    if part not in ("apply", "node"):
        return [["init", "phase", "addon", part, config]]
    upload = [["init", "phase", "upload-config", "all", config]] if part == "apply" else []
    # Without a patch, `upgrade node` would only discard the node's own kubelet settings.
    return [*upload, ["upgrade", "node", skip, *patches]] if patches else upload


def kubelet_patch(config: str) -> dict[str, str]:
    """Return a kubeadm patch, as {file name: content}, that preserves a node's kubelet
    configuration.

    kubeadm would otherwise overwrite it with the kubelet-config ConfigMap.
    """
    if not config.strip():
        return {}
    lines = [line for line in config.splitlines(keepends=True) if not line.startswith("---")]
    value = textwrap.indent("".join(lines), "    ")
    return {"kubeletconfiguration+json.yaml": f'- op: replace\n  path: ""\n  value:\n{value}'}


def add_on_patch(part: KubeadmPart, pod_settings: Mapping[str, Any]) -> dict[str, str]:
    """Return a kubeadm patch, as {file name: content}, that sets values in an add-on's pod spec."""
    operations = [
        {"op": "add", "path": f"/spec/template/spec/{path}", "value": value}
        for path, value in pod_settings.items()
    ]
    return {f"{_PATCH_TARGETS[part]}+json.json": json.dumps(operations)}
