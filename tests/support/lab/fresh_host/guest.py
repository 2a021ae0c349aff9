"""Create and boot the guest, and run commands in it."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import anyio

from lab.artifacts import lab_store
from lab.kubeadm.mirror import required_artifacts
from lab.machines import vm, vm_image
from lab.pki import ssh_key
from lab.probe import VM_READY_TIMEOUT, wait
from lab.shell import run
from pawl.core.adapters.artifacts.cache import Cache
from pawl.core.adapters.artifacts.catalog import Platform, expand
from pawl.core.adapters.files import cache_home
from support.lab.fresh_host import small_lab
from support.paths import ROOT
from support.versions import OLD

_PACKAGES = ("apparmor", "ca-certificates", "make", "python3", "ufw")
"""Additions to a minimal Debian. tools/setup must install everything else, including Go."""
_TIMEOUT = 7200
"""Seconds after which a command fails."""


def has_kvm() -> bool:
    is_supported = "kvm" in vm.accelerators(Path("/proc/cpuinfo").read_text())
    return is_supported and os.access("/dev/kvm", os.W_OK)


@dataclass(frozen=True)
class Guest:
    """A running guest, whose SSH server is forwarded to `port` on the loopback interface."""

    work: Path
    port: int

    def run(self, script: str, *, check: bool = True) -> str:
        """Run a script as root in the checkout, and return its standard output."""
        options = (
            *("StrictHostKeyChecking=accept-new", f"UserKnownHostsFile={self.work}/known_hosts"),
            *("BatchMode=yes", "IdentitiesOnly=yes", "ConnectTimeout=120", "LogLevel=ERROR"),
        )
        command = ["ssh", "-F", "none", "-i", str(self.work / "key"), "-p", str(self.port)]
        command += [*(f"-o{o}" for o in options), "root@127.0.0.1", f"set -e; cd pawl; {script}"]
        done = subprocess.run(
            command, input="", stdout=subprocess.PIPE, text=True, timeout=_TIMEOUT, check=False
        )
        print(f"$ {script}\n{done.stdout}", flush=True)
        if check:
            done.check_returncode()
        return done.stdout


def _copy_artifacts(cache: Cache) -> None:
    resolver = lab_store().resolver
    for name, version in required_artifacts(small_lab.spec(OLD)):
        bundle = anyio.run(resolver.fetch, name, version)
        for component in expand(name):
            files = {binary: bundle.file(binary).path for binary in component.binaries}
            cache.store(component.name, bundle.version, Platform.here(), files, bundle.source)


def _create_disks(image: Path, work: Path) -> None:
    """Create the disks. For an emulated guest, also run tools/setup and build the lab's images."""
    ssh_key(work / "key", "fresh-host")
    prepare = ["true"]
    if not has_kvm():
        _copy_artifacts(Cache(work / "cache/artifacts"))
        builder = str(Path(small_lab.__file__).relative_to(ROOT))
        prepare = ["tools/setup", "demo", "python", builder, OLD]
    script = Path(__file__).with_name("disks.sh")
    command = ["unshare", "--mount", "--pid", "--kill-child", "sh"]
    run(
        [*command, *map(str, (script, image, ROOT, sys.base_prefix, work)), *prepare],
        timeout=_TIMEOUT,
    )


def _qemu_command(image: Path, guest: Guest) -> list[str]:
    cpus, memory = (os.cpu_count() or 2, 10240) if has_kvm() else (1, 4096)
    command = vm.qemu_command(image, guest.work / "root.img", cpus=cpus, memory_mib=memory)
    for disk in ("boot", "swap"):
        command += ["-drive", f"file={guest.work}/{disk}.img,format=raw,if=virtio,cache=unsafe"]
    network = f"user,id=net,net=198.18.255.0/24,hostfwd=tcp:127.0.0.1:{guest.port}-:22"
    network += "" if has_kvm() else ",restrict=on"
    return [*command, "-netdev", network, "-device", "virtio-net-pci,netdev=net,romfile="]


@contextmanager
def boot(suite: str, work: Path) -> Iterator[Guest]:
    """Yield a guest that runs the Debian release `suite`. Its disks are deleted afterward."""
    image = vm_image.build(cache_home() / "lab", suite, _PACKAGES)
    try:
        _create_disks(image, work)
        with socket.create_server(("127.0.0.1", 0)) as unused:
            guest = Guest(work, unused.getsockname()[1])
        with subprocess.Popen(_qemu_command(image, guest), stdin=subprocess.DEVNULL) as qemu:

            def is_up() -> bool:
                assert qemu.poll() is None, "QEMU has exited"
                return bool(guest.run("uname -r", check=False))

            try:
                wait("SSH on the guest", is_up, VM_READY_TIMEOUT, 5)
                yield guest
            finally:
                qemu.kill()
    finally:
        for disk in work.glob("*.img"):
            disk.unlink()
