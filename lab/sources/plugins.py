"""Limit a CoreDNS build to the plugins that kubeadm's Corefile uses.

CoreDNS includes the plugins that core/plugin/zplugin.go imports. `go generate` writes that file
from plugin.cfg, and a custom build regenerates it (https://coredns.io/manual/toc/#from-source). The
full plugin set depends on the client libraries of three clouds, which take most of the build time.
"""

import shutil
from pathlib import Path

from pawl.core.adapters.artifacts.catalog import MODULES

PLUGINS = (
    *("cache", "errors", "forward", "health", "kubernetes", "loadbalance", "log", "loop"),
    *("metrics", "ready", "reload"),
)
"""The CoreDNS plugins in kubeadm's Corefile, plus `log` for debugging queries.

Source: cmd/kubeadm/app/phases/addons/dns/manifests.go, where `metrics` is called `prometheus`.
"""


def copy_with_minimal_plugins(source: Path, copy: Path) -> None:
    """Copy the CoreDNS module from `source` to a new directory, and enable only `PLUGINS`."""
    shutil.copytree(source, copy, copy_function=shutil.copyfile)
    imports = "".join(f'\t_ "{MODULES["coredns"]}/plugin/{name}"\n' for name in PLUGINS)
    (copy / "core/plugin/zplugin.go").write_text(f"package plugin\n\nimport (\n{imports})\n")
