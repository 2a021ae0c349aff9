"""Finds the conditions under which no version of a component can work on a host."""

import posixpath
import shlex
from collections.abc import Iterator
from dataclasses import dataclass

from pawl.core.model.facts import certificates
from pawl.core.model.facts.cluster import ClusterState, Host, Installed
from pawl.core.model.facts.startup import CrashEvidence
from pawl.core.rules import health

FULL_DISK_BYTES = 64_000_000
"""The free space below which a disk counts as full. etcd allocates its log in files of 64 MB."""
_WRITERS = ("etcd", "kubelet")
"""The components that cannot run without writing to their disk."""


@dataclass(frozen=True)
class Fault:
    """A condition that is independent of the version.

    Attributes:
        problem: The condition, as a clause.
        reason: Why another version does not help, as a clause.
        remedy: What to do on the host, as an imperative clause.
        command: The command that does so, if there is one.
        needs_restart: Whether the component must be restarted afterward.
        path: The file that is at fault, if any.
    """

    problem: str
    reason: str
    remedy: str
    command: str = ""
    path: str = ""
    needs_restart: bool = True


def duplicate_manifest(host: Host, component: str) -> Fault | None:
    """Return the fault of a static pod that several files define."""
    files = host.manifests.get(component, ())
    if len(files) < 2:
        return None
    # pawl and kubeadm edit only the file that has the component's name.
    _, *copies = sorted(files, key=lambda path: posixpath.basename(path) != f"{component}.yaml")
    parent = posixpath.dirname(posixpath.dirname(copies[0]))
    return Fault(
        f"a second manifest defines it: {', '.join(copies)}",
        "the kubelet can run the copy, whichever version pawl selects",
        "move the copy out of the manifest directory",
        shlex.join(["sudo", "mv", "-b", *copies, f"{parent.rstrip('/')}/"]),
        copies[0],
        needs_restart=False,
    )


def find_fault(state: ClusterState, name: str, component: str) -> Fault | None:
    """Return the first fault of a component that does not work, or None if none is known."""
    host = state.host(name)
    if host is None or not host.reachable:
        return None
    it = host.component(component)
    faults = (*_broken_files(host, it), *expired_certificates(state, host, it), *_others(host, it))
    return duplicate_manifest(host, component) or next(iter(faults), None)


def _needs(it: Installed, owner: str, path: str) -> bool:
    """Return whether a component needs a file. The host names only one `owner` of a shared file."""
    return owner == it.component or any(flag.partition("=")[2] == path for flag in it.flags)


def _broken_files(host: Host, it: Installed) -> Iterator[Fault]:
    needed = "every version needs this file"
    for path, owner in sorted(host.missing.items()):
        if _needs(it, owner, path):
            yield Fault(f"{path} does not exist", needed, f"restore {path}", path=path)
    for found in host.startup_problems:
        # pawl cannot edit such a manifest, and newer runtimes override the cgroup driver.
        is_harmless = found.warning or found.kind in ("manifest", "cgroup-driver")
        if found.component != it.component or is_harmless:
            continue
        if found.kind in ("missing", "invalid"):
            problem = f"{found.path} {found.detail}"
            yield Fault(problem, needed, f"restore {found.path}", path=found.path)
        elif found.kind == "swap":
            yield Fault(
                found.detail, "every version checks this", "disable swap", "sudo swapoff -a"
            )
        else:
            remedy = f"make the host and {found.path} match"
            yield Fault(found.detail, "every version checks this", remedy, path=found.path)
    evidence = it.evidence or CrashEvidence()
    for path, changed_at in evidence.changed.items():
        if path not in evidence.error:
            continue
        reason = "its error names a file that was changed later than the version"
        if changed_at > it.crashed_start > 0:  # The change may be the fix.
            problem = f"it has not been restarted since {path} was changed"
            yield Fault(problem, reason, f"check {path}", path=path)
        else:
            yield Fault(f"it rejects {path}", reason, f"revert the change to {path}", path=path)


def expired_certificates(state: ClusterState, host: Host, it: Installed) -> Iterator[Fault]:
    """Yield a fault for each expired certificate without which a component cannot work."""
    for found in host.certificates:
        has_expired = found.expiry == "fatal" and found.not_after < state.taken_at
        if has_expired and _needs(it, found.component, found.where):
            is_kubeadm_leaf = it.pod and not found.where.endswith("ca.crt")
            renew = certificates.kubeadm_command("renew all", host.name, state)
            yield Fault(
                f"the certificate in {found.where} has expired",
                "every version needs this certificate",
                "renew the certificate",
                renew if is_kubeadm_leaf else "",
                found.where,
            )


def _others(host: Host, it: Installed) -> Iterator[Fault]:
    is_pod = it.pod or (not it.state and any(each.pod for each in host.installed))
    is_defined = it.flags or it.selected_version or it.state == "up"
    if it.component in health.COMPONENTS and is_pod and not is_defined:
        problem = "its manifest is missing or invalid"
        yield Fault(problem, "no version starts without it", f"restore {it.component}.yaml")
    runtime = host.component("containerd")
    is_stopped = runtime.state in ("down", "failed") and not runtime.stopped_by_pawl
    if it.component == "kubelet" and is_stopped and runtime.selected_version:
        reason, command = "every version needs a runtime", "sudo systemctl start containerd"
        yield Fault("containerd is not running", reason, "start containerd", command)
    for path, free in sorted(host.disk_free.items()) if it.component in _WRITERS else ():
        if free < FULL_DISK_BYTES:
            reason = "every version writes to it"
            yield Fault(f"the disk of {path} is full", reason, f"free disk space in {path}")
