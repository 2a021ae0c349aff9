"""A kubeadm node that is a QEMU virtual machine, with its own kernel and disk.

QEMU uses KVM if the host's CPU supports it, and otherwise emulates the CPU. It runs in the
machine's cgroup, and its tap interface on the lab's bridge disappears when it exits.
"""

import contextlib
import re
import socket
from pathlib import Path

from lab import archive
from lab.kubeadm import packages
from lab.kubeadm.releases import PAUSE
from lab.machines import cgroups
from lab.machines.machine import SHARES, LabMachine
from lab.shell import run
from lab.spec import LabSpec, MachineSpec
from lab.store import MachineDir, write
from pawl.core.model.settings.layout import CONTROL_PLANE

_KERNEL_OPTIONS = (
    "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet net.ifnames=0 "
    # Hardening, self-tests, precise timers and a login prompt cost an emulated CPU a lot of time.
    "mitigations=off norandmaps init_on_alloc=0 audit=0 nowatchdog cryptomgr.notests "
    "highres=off lsm=apparmor systemd.getty_auto=no systemd.ssh_auto=no "
    # On a busy host, the kernel would otherwise mistake a paused QEMU for a broken timer.
    "no_timer_check tsc=reliable"
)
_IN_CGROUPS = 'while [ "$1" != -- ]; do echo $$ >"$1"; shift; done; shift; exec "$@"'


def accelerators(cpuinfo: str) -> list[str]:
    """Return QEMU's `-accel` options, given the host's /proc/cpuinfo.

    QEMU uses the first accelerator that it can open. A host without Intel VT-x or AMD-V can still
    have a /dev/kvm, from the kvm_pvm module, on which Debian's kernel fails to boot.
    """
    kvm = ["-accel", "kvm"] if {"vmx", "svm"} & set(cpuinfo.split()) else []
    # The control plane's translated code fills the default cache of 1024 MiB.
    return [*kvm, "-accel", "tcg,tb-size=2000"]


def _tsc_khz(cpuinfo: str) -> int:
    """Return the frequency of the host's time stamp counter (TSC), which the guest shares.

    A guest on a busy host cannot measure it reliably. On x86, BogoMIPS is twice its value in MHz.
    """
    bogomips = re.findall(r"bogomips\s*: (\S+)", cpuinfo)
    return round(float(bogomips[0]) * 500)


def qemu_command(image: Path, disk: Path, *, cpus: int, memory_mib: int) -> list[str]:
    """Return the command that boots `disk` with the kernel of `image`, without a network."""
    cpuinfo = Path("/proc/cpuinfo").read_text()
    return [
        "qemu-system-x86_64",
        *accelerators(cpuinfo),
        *("-cpu", "Westmere"),  # has no AVX, which is slow to emulate
        *("-smp", str(cpus), "-m", str(memory_mib)),
        *("-nodefaults", "-display", "none", "-serial", "stdio"),
        *("-kernel", str(image / "vmlinuz")),
        *("-append", f"{_KERNEL_OPTIONS} tsc_early_khz={_tsc_khz(cpuinfo)}"),
        *("-device", "nvme,drive=root,serial=root"),  # its driver needs no initramfs
        *("-drive", f"file={disk},format=raw,if=none,id=root,cache=unsafe"),
        *("-device", "virtio-rng-pci"),
    ]


class VirtualMachine(LabMachine):
    """Handle of one virtual machine. The supervisor is QEMU, which survives a guest's reboot."""

    def __init__(self, lab: LabSpec, directory: MachineDir, cache: Path) -> None:
        super().__init__(lab, directory)
        self._cache = cache

    def leader(self) -> None:
        """Return None, because the guest's processes are invisible to the host."""

    def running(self) -> bool:
        return self.supervisor() is not None

    def _command(self, image: Path, spec: MachineSpec) -> list[str]:
        disk, attach = self.dir.scratch / "disk", self.dir.scratch / "attach"
        network = self.lab.network
        write(attach, f'#!/bin/sh\nexec ip link set "$1" master {network.bridge} up\n', 0o755)
        if not disk.exists():
            self._create_disk(image, spec, disk)
        tap = network.interface(spec.role, spec.slot)
        mac = "52:54:" + network.address(spec.role, spec.slot).packed.hex(":")
        return [
            *self._in_cgroups(),
            *qemu_command(image, disk, cpus=1, memory_mib=3072),
            *("-monitor", f"unix:{self.dir.scratch}/monitor,server=on,wait=off"),
            *("-netdev", f"tap,id=lab,ifname={tap},script={attach},downscript=no"),
            *("-device", f"virtio-net-pci,netdev=lab,mac={mac},romfile="),
        ]

    def _in_cgroups(self) -> list[str]:
        """Return a command prefix that runs its arguments in the machine's cgroup."""
        procs = cgroups.create(self.lab.name, self.name, max(SHARES.values()))
        return ["sh", "-ec", _IN_CGROUPS, "sh", *map(str, procs), "--"]

    def _create_disk(self, image: Path, spec: MachineSpec, disk: Path) -> None:
        """Create the root disk from `image`, the first-boot files and the lab's mirror."""
        release, draft = spec.versions["kubernetes"], disk.with_suffix(".new")
        held = [f"{p}={packages.revision(release)}" for p in ("kubelet", "kubeadm", "kubectl")]
        held += ["cri-tools"] if self.lab.crictl else []
        images = [f"pause:{PAUSE}", f"kube-proxy:v{release}"]
        if spec.role == "control-plane":
            images += [f"{component}:v{release}" for component in CONTROL_PLANE]
            images += [f"etcd:{spec.versions['etcd']}-0"]
        argv = [*self._in_cgroups(), "unshare", "--mount", "--pid", "--kill-child"]
        argv += ["sh", str(Path(__file__).with_name("vm_disk.sh")), str(image), str(self.dir.path)]
        argv += [str(draft), " ".join(held), " ".join(images), str(archive.ensure(self._cache))]
        run(argv, timeout=1800)
        draft.rename(disk)

    def _request_shutdown(self) -> bool:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as monitor:
            monitor.connect(str(self.dir.scratch / "monitor"))
            monitor.sendall(b"system_powerdown\n")
            monitor.shutdown(socket.SHUT_WR)
            monitor.makefile("rb").read()  # QEMU drops the command if the client leaves early
            return True
        return False
