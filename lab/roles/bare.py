"""A node without Kubernetes or a container runtime, for a third-party installer."""

import json
from pathlib import Path

from lab.machines import image
from lab.machines.cloudinit import LINK, File, Files, Seed
from lab.roles import worker


def build(cache: Path, archive: Path) -> Path:
    """Return an image without the lab's service units, building it if it is not cached."""

    def fill(draft: Path) -> None:
        for unit in (draft / "etc/systemd/system").glob("*.service"):
            if not unit.is_symlink() and unit.name != "pawl-cgroups.service":
                unit.unlink()

    return image.make(cache, [image.code_key(Path(__file__))], archive, fill)


def render(seed: Seed, files: Files) -> None:
    """Add the pod network, and protect the host's kernel from `sysctl -p` and `swapoff -a`."""
    files.text("/etc/sysctl.conf", "")
    files["/usr/sbin/swapoff"] = File(b"/bin/true", LINK)
    files.text("/etc/resolv.conf", f"nameserver {seed.lab.network.gateway}\n")
    files.text("/etc/cni/net.d/10-lab.conflist", json.dumps(worker.cni(seed)))
    files.enable("pawl-cgroups.service")
