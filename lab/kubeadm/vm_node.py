"""The first-boot files that a kubeadm node needs only if it is a virtual machine.

The kernel and runtime settings follow
https://kubernetes.io/docs/setup/production-environment/container-runtimes/.
"""

from lab.machines.cloudinit import Files, Seed
from pawl.core.model.version import Minor

KUBELET_PATCHES_SINCE = Minor(1, 25)
"""The first kubeadm with the patch target `kubeletconfiguration`."""
PATCHES = "/etc/kubernetes/patches"
"""kubeadm patches that override the cluster's kubelet configuration, which suits containers."""
_UNITS = ("containerd.service", "pawl-cgroups.service", "pawl-containers.service")
_CONTAINER_FILES = (
    "/etc/passwd",
    "/etc/shadow",
    "/etc/ssh/sshd_config",
    *(f"/etc/systemd/system/multi-user.target.wants/{unit}" for unit in _UNITS),
)
"""Files for which a virtual machine keeps Debian's defaults."""


def render(seed: Seed, files: Files) -> None:
    """Adapt the files of a kubeadm node to a virtual machine with the systemd cgroup driver."""
    for path in _CONTAINER_FILES:
        files.pop(path, None)
    files.text("/etc/ssh/sshd_config.d/lab.conf", "AuthorizedKeysFile /etc/ssh/authorized_keys\n")
    files.text("/etc/apt/sources.list", "")  # lab machines reach only the mirror
    files.text("/etc/fstab", "/dev/nvme0n1 / ext4 defaults 0 0\n")
    files.text("/etc/systemd/network/lab.network", _network(seed))
    files.text("/etc/modules-load.d/kubernetes.conf", "overlay\nbr_netfilter\n")
    files.text("/etc/sysctl.d/kubernetes.conf", "net.ipv4.ip_forward = 1\n")
    path = "/etc/containerd/config.toml"
    files.text(path, files[path].content.decode().replace("NoNewKeyring", "SystemdCgroup"))
    files.text(
        f"{PATCHES}/kubeletconfiguration.yaml",
        "cgroupDriver: systemd\nenforceNodeAllocatable: [pods]\n",
    )


def _network(seed: Seed) -> str:
    """Return the systemd-networkd configuration, with routes to the pods of the other nodes."""
    network, address = seed.lab.network, seed.address()
    text = "[Match]\nName=eth0\n[Network]\nLinkLocalAddressing=no\n"
    text += f"Address={address}/24\nGateway={network.gateway}\n"
    for pods, via in network.pod_routes().items():
        if str(via) != address:
            text += f"[Route]\nDestination={pods}\nGateway={via}\n"
    return text
