"""Creates labs and runs commands on their machines."""

import shlex
import subprocess
import time
from collections.abc import Callable

from lab.cluster import Lab
from lab.probe import READY_TIMEOUT, NotReady, wait
from lab.spec import LabSpec
from lab.versions import resolve

LabMaker = Callable[..., Lab]


def lab_spec(name: str, kubernetes: str = "1.36", etcd: str = "3.5", **fields: object) -> LabSpec:
    """Return a spec for `Lab.up`, with one machine per role by default."""
    sizes = {"control_planes": 1, "etcd_members": 1, "workers": 1, **fields}
    return LabSpec(
        name=name,
        index=0,
        versions={
            "kubernetes": resolve("kubernetes", kubernetes),
            "etcd": resolve("etcd", etcd),
        },
        **sizes,  # type: ignore[arg-type]
    )


def ssh(lab: Lab, machine: str, *command: str, check: bool = True) -> str:
    """Run a command on a lab machine over SSH, verifying the host key."""
    argv = ["ssh", "-i", str(lab.dir.ssh / "id_ed25519"), "-o", "BatchMode=yes"]
    argv += ["-o", f"UserKnownHostsFile={lab.dir.ssh / 'known_hosts'}", "-o", "LogLevel=ERROR"]
    argv += ["-o", "StrictHostKeyChecking=yes", f"root@{lab.machine(machine).address()}"]
    argv += ["--", *command]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    end = time.monotonic() + READY_TIMEOUT
    while check and done.returncode and time.monotonic() < end:  # the machine or etcd may be busy
        time.sleep(1)
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert not check or done.returncode == 0, f"{shlex.join(command)}: {done.stderr}"
    return done.stdout.strip()


def wait_until_serving(lab: Lab) -> None:
    """Wait until every machine is serving, which can take a moment after creation or repair."""

    def each() -> bool:
        if idle := [m.name for m in lab.status() if not m.serving]:
            raise NotReady(", ".join(idle))
        return True

    wait("every machine to serve", each)
