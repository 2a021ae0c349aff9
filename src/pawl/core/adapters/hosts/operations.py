"""Define each change on a host once, as a command of guard.sh and as a person would type it.

The adapters run an operation's `words`, and a plan shows its `lines`. Nothing here does I/O.
"""

import posixpath
from collections.abc import Collection, Sequence

from pawl.core.adapters.hosts import scripts
from pawl.core.model.commands import command
from pawl.core.model.operations import Operation
from pawl.core.model.packages import package_files
from pawl.core.model.redaction import format_command
from pawl.core.model.settings.layout import CONTAINERD, LayoutConfig
from pawl.core.ports.hosts import Delivery, HostRelease

PACKAGED_BINARIES = "/usr/bin"
"""The directory in which packages install their binaries."""
RESTORES = "/var/tmp/pawl-restore-"
DPKG = "dpkg --force-confdef --force-confold --force-downgrade -i"
RPM = "rpm -U --oldpackage --replacepkgs"
CONTAINERD_SCRIPT = scripts.load("containerd")
REJECT_UNTIL_AUTHORIZING = scripts.load("reject_until_authorizing")
_REMOVE_STAGED = scripts.load("remove_staged")


def unit_delivery(layout: LayoutConfig, component: str, *, containerd_packages: bool) -> Delivery:
    """Return how the binaries of a systemd unit get onto a host."""
    if component == CONTAINERD:
        return "packages" if containerd_packages else "file"
    if layout.binary_path(component):
        return "file"
    return "packages" if layout.supports.kubelet_packages else "files"


def saved_manifest(layout: LayoutConfig, component: str, which: str = "pod") -> str:
    """Return the path of guard.sh's copy of a static pod's manifest. `which` is "pod" for the
    manifest of the next start, or "before" for the previous one."""
    return f"{layout.epoch_file}.stopped/{component}/{which}.yaml"


def saved_objects(layout: LayoutConfig) -> str:
    """Return the directory in which a host keeps kubeadm's objects for a rollback."""
    return f"{layout.epoch_file}.objects"


def stage(directory: str, names: Collection[str], upload: str = "") -> Operation:
    """Verify the files in the temporary directory `upload`, and rename it to `directory`."""
    return Operation(
        ("commit", upload, directory), (f"# stage {', '.join(sorted(names))} in {directory}",)
    )


def remove_staged(layout: LayoutConfig, component: str, version: str) -> Operation:
    directory = posixpath.join(layout.root, component)
    path = posixpath.join(directory, version)
    return Operation(("script", _REMOVE_STAGED, directory, version), (command(t"rm -r {path}"),))


def switch(layout: LayoutConfig, release: HostRelease, delivery: Delivery, place: str) -> Operation:
    """Select a unit's version. `place` is the directory of a binary that is a regular file, or ""
    if that is not known before the run."""
    parent, version = posixpath.join(layout.root, release.component), release.version
    directory = posixpath.join(parent, version)
    if delivery == "files":
        link = posixpath.join(parent, "current")
        return Operation(("switch", parent, version), (command(t"ln -sfn {version} {link}"),))
    if delivery == "packages" and (packages := package_files(release.files)):
        installer = RPM if packages[0].endswith(".rpm") else DPKG
        install = command(t"(cd {directory} && {installer:raw} {packages})")
        kept = "# restore the packages' holds and the edited files that they replace"
        return Operation(
            ("package", directory, *packages), (install, kept, "systemctl daemon-reload")
        )
    place = PACKAGED_BINARIES if delivery == "packages" else place
    target = f"in {place}" if place else f"of {release.component}"
    line = f"# replace the binaries {target} with those in {directory}"
    return Operation(("replace", parent, version, place), (line,))


def write(path: str, change: str = "") -> Operation:
    return Operation(("write", path), (f"# write {path}: {change}",))


def stop(layout: LayoutConfig, component: str) -> Operation:
    if manifest := layout.manifest_of(component):
        saved = saved_manifest(layout, component)
        return Operation(("stop-pod", component, manifest), (command(t"mv {manifest} {saved}"),))
    unit = layout.unit_of(component)
    return Operation(("stop", component, unit), (command(t"systemctl stop {unit}"),))


def start(layout: LayoutConfig, component: str) -> Operation:
    if manifest := layout.manifest_of(component):
        saved = saved_manifest(layout, component)
        return Operation(("start-pod", component, manifest), (command(t"mv {saved} {manifest}"),))
    unit = layout.unit_of(component)
    return Operation(("start", component, unit), (command(t"systemctl start {unit}"),))


def stop_containers() -> Operation:
    line = "# stop the remaining containers, and remove their sandboxes"
    return Operation(("script", CONTAINERD_SCRIPT, "stop-containers"), (line,))


def reject_until_authorizing(port: int) -> Operation:
    line = f"# reject new connections to port {port} with iptables, for at most a minute"
    return Operation(("script", REJECT_UNTIL_AUTHORIZING, str(port)), (line,))


def reboot() -> Operation:
    return Operation(("reboot",), ("systemctl reboot",))


def hook(seconds: int, variables: Sequence[str], arguments: Sequence[str]) -> Operation:
    return Operation(("hook", str(seconds), *variables, *arguments), (format_command(arguments),))


def renew(directory: str, files: Sequence[str]) -> Operation:
    line = f"# run `kubeadm certs renew` on copies of {', '.join(files) or 'no files'}"
    return Operation(("renew", directory, *files), (line,))


def install_renewed() -> Operation:
    line = "# install the renewed certificates and keys, and keep the previous ones"
    return Operation(("install-renewed",), (line,))


def trial_restore(prefix: str = RESTORES) -> Operation:
    """Begin the test restore of a snapshot, by deleting the directories of earlier ones."""
    line = f"# run `etcdutl snapshot restore` in the temporary directory {prefix}*"
    return Operation(("cleanup", prefix), (line,))


def haproxy(socket: str, request: str) -> Operation:
    """Send a request, which the guard reads from stdin, to HAProxy's runtime socket."""
    line = command(t"echo {request} | socat - UNIX-CONNECT:{socket}")
    return Operation(("socket", socket), (line,))


def virtual_ip(verb: str, name: str, service: str) -> Operation:
    """Make a host "leave" or "join" the failover group of a unit or a static pod manifest."""
    if service.startswith("/"):
        line = f"# {'remove' if verb == 'leave' else 'restore'} {service}"
    else:
        line = command(t"systemctl {'stop' if verb == 'leave' else 'start'} {service}")
    return Operation(("address", verb, name, service), (line,))
