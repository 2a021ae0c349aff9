"""Change the host's kernel settings for labs, and revert them when the last lab is deleted."""

import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from lab import shell
from lab.store import write

_LIMITS = {
    # Each systemd, kubelet and containerd holds some tens of inotify instances; the kernel's
    # default of 128 for root is used up by four machines.
    "fs/inotify/max_user_instances": 8192,
    "fs/inotify/max_user_watches": 524288,
    "kernel/pid_max": 4194304,
}


class HostChanges:
    """The kernel modules, limits and cgroup controllers that all labs on a host share.

    The original values are stored in /run, because a reboot also reverts the changes.
    """

    def __init__(self, root: Path = Path("/"), run: Callable[..., str] = shell.run) -> None:
        self._run = run
        self._proc = root / "proc"
        self._sysctls = root / "proc/sys"
        self._controllers = root / "sys/fs/cgroup/cgroup.subtree_control"
        self._originals = root / "run/pawl-lab"

    def apply(self) -> None:
        """Load modules and raise limits. Raises `ToolFailed` if a module cannot be loaded."""
        if not self._originals.exists():
            write(self._originals / "modules", " ".join(self._modules()))
            # `cgroups.create` enables the other controllers.
            write(self._originals / "controllers", " ".join(_words(self._controllers)))
        if "overlay" not in _words(self._proc / "filesystems"):
            self._run(["modprobe", "overlay"])
        if not self._bridge_filters():
            # Without it, a pod cannot reach a Service whose endpoint is on the same node.
            self._run(["modprobe", "br_netfilter"])
            # Each network namespace has its own settings. The host's other bridges, such as
            # libvirt's, must remain unfiltered.
            for setting in self._bridge_filters():
                setting.write_text("0")
        for name, minimum in _LIMITS.items():
            with suppress(OSError):
                current = (self._sysctls / name).read_text()
                if int(current) < minimum:
                    write(self._originals / name, current)
                    (self._sysctls / name).write_text(str(minimum))

    def revert(self) -> list[str]:
        """Revert the changes that no other software depends on, and describe the remaining ones."""
        if not (self._originals / "controllers").exists():
            return []
        modules, controllers = (_words(self._originals / f) for f in ("modules", "controllers"))
        for name, minimum in _LIMITS.items():
            with suppress(OSError):
                if int((self._sysctls / name).read_text()) == minimum:
                    (self._sysctls / name).write_text((self._originals / name).read_text())
        for controller in _words(self._controllers) - controllers:
            with suppress(OSError):  # another cgroup uses it
                self._controllers.write_text(f"-{controller}")
        is_filtering = any("1" in _words(setting) for setting in self._bridge_filters())
        unneeded = {"overlay"} if is_filtering else {"overlay", "br_netfilter"}
        for module in sorted(unneeded & (self._modules() - modules)):
            # rmmod fails for a module that is in use. `modprobe -r` would also unload the bridge
            # module, which deletes every bridge on the host.
            self._run(["rmmod", module], check=False)
        shutil.rmtree(self._originals, ignore_errors=True)
        remaining = {
            "kernel modules": self._modules() - modules,
            "controllers in the root cgroup": _words(self._controllers) - controllers,
        }
        return [
            f"{kind}, until the next reboot: {' '.join(sorted(names))}"
            for kind, names in remaining.items()
            if names
        ]

    def _bridge_filters(self) -> list[Path]:
        return list(self._sysctls.glob("net/bridge/bridge-nf-call-*"))

    def _modules(self) -> set[str]:
        path = self._proc / "modules"
        lines = path.read_text().splitlines() if path.exists() else []
        return {line.split()[0] for line in lines}


def _words(path: Path) -> set[str]:
    return set(path.read_text().split()) if path.exists() else set()
