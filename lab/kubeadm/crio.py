"""Configuration files for lab machines that use CRI-O instead of containerd."""

import json
from collections.abc import Iterable

from lab.kubeadm.releases import PAUSE
from lab.machines.cloudinit import Files, Seed

SOCKET = "unix:///run/crio/crio.sock"

_CONFIG = f"""\
[crio.runtime]
default_runtime = "runc"
cgroup_manager = "cgroupfs"
conmon_cgroup = "pod"
apparmor_profile = "unconfined"
pinns_path = "/usr/local/lib/pawl/pinns.sh"
[crio.runtime.runtimes.runc]
runtime_path = "/usr/local/lib/pawl/runc.sh"
[crio.image]
pause_image = "registry.k8s.io/pause:{PAUSE}"
pause_command = ""
[crio.network]
plugin_dirs = ["/usr/lib/cni"]
"""
_REGISTRY = """\
[[registry]]
location = "{}"
[[registry.mirror]]
location = "{}"
insecure = true
"""


def render(seed: Seed, files: Files, registries: Iterable[str]) -> None:
    files.text("/etc/crio/crio.conf", _CONFIG)
    mirrors = "".join(_REGISTRY.format(name, seed.lab.network.mirror) for name in registries)
    files.text("/etc/containers/registries.conf", mirrors)
    policy = {"default": [{"type": "insecureAcceptAnything"}]}
    files.text("/etc/containers/policy.json", json.dumps(policy))
