"""The interfaces for operations on the cluster's hosts.

`Hosts` covers operations that are the same on every host. `Runtime` manages components by name
("etcd", "kubelet"); only its adapter knows whether a component is a systemd unit or a static pod.

Every operation that makes a change carries the fencing `epoch` of the pawl process. The host stores
the highest epoch that it has seen and rejects a lower one with `Fenced`, atomically with the
change, so a suspended or duplicate process cannot change anything. All operations are idempotent.
"""

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Literal, Protocol

import msgspec

from pawl.core.model.changes import ObjectUpdate, UnannouncedChange
from pawl.core.model.facts.cluster import FileChecksums, Installed
from pawl.core.model.facts.etcd_settings import EtcdSettings
from pawl.core.model.packages import Capability
from pawl.core.model.plan import Plan, Step
from pawl.core.ports.artifacts import Download, SignedIndex

CHECK_TTL_SECONDS = 1.0
"""The maximum time between checking the other replicas and stopping an etcd member or API server.
The host rejects a stop command that arrives later, and pawl repeats the check."""


class StagedFile(msgspec.Struct, frozen=True, kw_only=True):
    """A release file to place on a host before an upgrade. `path` is a verified local copy, or None
    if the host already has the file. The host tries `download` before pawl uploads the copy."""

    name: str
    path: Path | None
    sha256: str
    download: Download | None = None
    size: int = 0


class HostRelease(msgspec.Struct, frozen=True, kw_only=True):
    """One version of a component on a host. `files` maps each file name to its SHA-256 checksum."""

    component: str
    version: str
    files: FileChecksums


class OutOfServiceRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A host's record of a component that a pawl process stopped or drained and did not restore.

    For a stopped component, `version` is the version that was running. A drained API server is
    recorded on the load balancer's host. `epoch` identifies the pawl process.
    """

    what: Literal["stopped", "drained"]
    name: str
    epoch: int
    version: str = ""


PlanStatus = Literal["running", "ended"]
NoteName = Literal["served", "run"]

RECOVER_AFTER_SECONDS, ENABLE_AFTER_SECONDS = 90.0, 150.0
"""The seconds without a command from pawl after which a host's watchdog starts the temporarily
stopped components, and re-enables drained HAProxy servers (see guard.sh). After it has started a
component, the host rejects the next change with `Temporary`, so that the step is repeated."""


class Hosts(Protocol):
    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        """Store this pawl process's fencing token, `epoch`, on the host so that older processes are
        locked out. Return the host's records of the components that pawl left stopped or drained.

        Raises `Fenced` if the host has accepted a higher epoch.
        """
        ...

    async def postpone_recovery(self, epoch: int) -> None:
        """Restart the watchdog's countdown on each host where this process has caused or found an
        outage. Unreachable hosts are skipped, and hosts ignore an outdated `epoch`."""
        ...

    async def watch_cordon(self, host: str, node: str, owner: str, epoch: int) -> None:
        """Let the host's watchdog remove `owner`'s cordon from its node if pawl dies. An empty
        `owner` cancels that, and so does a stop, hook or reboot on the host."""
        ...

    async def record_plan(self, host: str, digest: str, status: PlanStatus, epoch: int) -> None:
        """Record on a host whether a verified upgrade plan is running or has ended, in a file that
        only root can write."""
        ...

    async def plan_status(self, host: str, digest: str) -> PlanStatus | None:
        """Return whether the host has an upgrade plan recorded as "running" or "ended" (see
        `record_plan`), or None if it has no record. Read-only."""
        ...

    async def write_note(self, host: str, name: NoteName, text: str, epoch: int) -> None:
        """Store one line of the cluster's history in a file that only root can write. Each
        observation returns it in `Host.notes`."""
        ...

    async def uptime(self, host: str) -> float:
        """Return the host's uptime in seconds. Read-only."""
        ...

    async def reboot(
        self, host: str, boot_id: str, epoch: int, *, checked_at_uptime: float | None = None
    ) -> None:
        """Request a clean reboot without waiting for it, unless the host's boot ID is no longer
        `boot_id`. See `Runtime.stop` for `checked_at_uptime`."""
        ...

    async def component_log(self, host: str, component: str) -> str:
        """Return the last few hundred lines of a component's log, unredacted; "" if it has none."""
        ...

    async def has_program(self, host: str, name: str) -> bool:
        """Return whether root can run the program `name`, which is a path or a name in PATH."""
        ...

    async def file_identity(self, host: str, path: str) -> str:
        """Return a file's inode and creation time as "inode.seconds", or "" if it is missing."""
        ...

    async def change_times(self, host: str, installed: Installed) -> dict[str, float]:
        """Return the Unix time of the last change of each file that selects a component's version
        or flags, by path. Read-only."""
        ...

    async def active_package_manager(self, host: str) -> str:
        """Return the name of the process that holds the package manager's lock, or "".
        Read-only."""
        ...

    async def remove_staged(self, host: str, component: str, version: str, epoch: int) -> None:
        """Delete the staged files of a component version, unless the host is set to run them."""
        ...

    async def renew_certificates(
        self, host: str, directory: str, files: Sequence[str], epoch: int
    ) -> str:
        """Let the host's kubeadm renew copies of these certificates and kubeconfigs, and return
        that kubeadm's version. `directory` is kubeadm's certificate directory.

        Raises `StepFailed` with kubeadm's last output.
        """
        ...

    async def install_certificates(self, host: str, epoch: int) -> list[UnannouncedChange]:
        """Install the renewed copies, if there are any, each certificate atomically with its key.
        The host keeps the previous ones.

        Returns the files that another process has changed since the renewal, which stay in place.
        """
        ...

    async def has_v2_data(
        self, host: str, etcd: EtcdSettings, etcdutl_checksums: Collection[str]
    ) -> bool:
        """Return whether a staged etcdutl with one of the checksums finds v2 data that would stop
        etcd 3.6 from starting. The member may be running."""
        ...

    async def restore_snapshot(
        self,
        host: str,
        snapshot: Path,
        expected_revision: int,
        epoch: int,
        etcdutl_checksums: Collection[str],
    ) -> str:
        """Test an etcd snapshot by restoring it into a temporary directory on a host and counting
        its keys.

        Args:
            etcdutl_checksums: The SHA-256 checksums that are accepted for the host's etcdutl
                binary.

        Returns:
            A sentence that describes the restored data.

        Raises:
            StepFailed: The snapshot could not be restored or verified.
        """
        ...


Delivery = Literal["files", "file", "image", "packages"]
"""The method by which a component's binaries get onto a host: as uploaded files, in a container
image, or in operating system packages.

- `files`: pawl uploads the binaries into a directory per version.
- `file`: Like `files`, but the running binary is a regular file elsewhere. It is copied to the
  version directory only when a version is staged or replaced.
- `image`: The host pulls an image, so `stage` only needs the checksums of the binaries in it.
- `packages`: pawl uploads packages, which replace the installed ones. The host keeps no copy of the
  old packages.
"""


KubeadmPart = Literal["apply", "node", "kube-proxy", "coredns"]


class Kubeadm(Protocol):
    async def preview(
        self, plan: Plan, steps: Sequence[Step], hosts: Sequence[str]
    ) -> list[ObjectUpdate]:
        """Return what these consecutive steps of a plan do to kubeadm's objects. Read-only.

        `hosts` are the control plane hosts. Raises `StepFailed` if kubeadm cannot render the
        objects, or the API server rejects them.
        """
        ...

    async def upgrade(
        self,
        host: str,
        part: KubeadmPart,
        release: HostRelease,
        epoch: int,
        update: ObjectUpdate | None = None,
    ) -> None:
        """Write one part of an upgrade. kubeadm itself changes nothing.

        "node" migrates the kubelet's files, as the release that is staged on the host renders them.
        The other parts write the objects of their `update`, which the host keeps for a rollback:
        "apply" is the cluster's configuration, and the rest are add-ons.

        Raises:
            StepFailed: A dry run of kubeadm failed.
            Temporary: A file or object has changed since it was read.
        """
        ...

    async def overwritten(self, plan: Plan, host: str, version: str) -> ObjectUpdate | None:
        """Return the update that restores the operator's objects, if pawl 0.6 was interrupted
        during `kubeadm upgrade apply VERSION` on this host. Read-only."""
        ...

    async def write(self, update: ObjectUpdate) -> None:
        """Write the objects through the API. Raises `Temporary` if one has changed since."""
        ...

    async def differences(self, update: ObjectUpdate) -> list[UnannouncedChange]:
        """Compare the live objects with the result of an update."""
        ...

    async def restore_kubelet_files(self, host: str, epoch: int) -> bool:
        """Restore the kubelet's configuration if pawl 0.6 left it as kubeadm had rewritten it, and
        return whether it changed. `upgrade` does this too. Nothing restarts.

        Raises:
            StepFailed: A setting may be lost, and the host has no copy of it.
        """
        ...

    async def restore_cri_socket(self, host: str, node: str, epoch: int) -> None:
        """Copy the CRI socket from the host's instance-config.yaml, if it exists, to the kubelet
        flag and the Node annotation that an older kubeadm uses. Nothing restarts."""
        ...

    async def list_images(self, host: str, version: str, config: str) -> list[str]:
        """Return the container images that kubeadm requires for `version`, by running the kubeadm
        binary of that version that was uploaded to the host.

        `config` is the cluster's ClusterConfiguration as YAML. Raises `StepFailed`.
        """
        ...

    async def pull_image(self, host: str, image: str) -> None:
        """Pull an image unless the host already has it. Raises `StepFailed`."""
        ...

    async def set_package_minor(self, host: str, path: str, old: str, new: str, epoch: int) -> None:
        """Replace the minor version of the Kubernetes repository in a package source file."""
        ...


class Runtime(Protocol):
    def delivery(self, component: str) -> Delivery:
        """Return whether the component is installed on hosts from uploaded files, a container image
        or operating system packages."""
        ...

    async def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], epoch: int
    ) -> None:
        """Upload a new version of a component to a host without affecting the running version.
        Verify its checksums, and then move it to its final directory.

        Files that are already on the host with the right checksum are not uploaded again.
        """
        ...

    async def checksums(self, host: str, component: str, version: str) -> FileChecksums:
        """Return the SHA-256 checksums of the files of one component version on a host, or {} if
        there are none. Read-only."""
        ...

    async def packaged_checksums(self, host: str, component: str, version: str) -> FileChecksums:
        """Return the checksums of the binaries that a component's packages have installed, or {}
        if they have another version. Read-only."""
        ...

    async def capabilities(
        self, host: str, package_format: str, names: Collection[str]
    ) -> tuple[Capability, ...]:
        """Return the versions in which the host's "deb" or "rpm" packages provide these names.
        Read-only."""
        ...

    async def signature_error(
        self, host: str, packages: Sequence[Path], index: SignedIndex | None
    ) -> str | None:
        """Return why the host's package manager does not trust Debian packages with this `index`,
        or RPM `packages`. Return None if it does. Only temporary files are written."""
        ...

    async def has_image(self, host: str, component: str, version: str) -> bool:
        """Return whether the container image from which pawl extracted and verified a component
        version is still on the host.

        The kubelet may have garbage-collected it, or the tag may now refer to another image. Always
        true for components that are not delivered as images. Read-only.
        """
        ...

    async def running_checksum(self, host: str, component: str) -> str:
        """Return the SHA-256 checksum of the running binary, or "" if the component is not running.

        The file on disk may have been replaced since the process started. Read-only.
        """
        ...

    async def flag_errors(
        self, host: str, component: str, version: str, flags: Sequence[str]
    ) -> tuple[str, ...]:
        """Validate a component's flags by running the given version's binary on the host, and
        return one message per error. For containerd, validate its configuration file instead.
        Read-only."""
        ...

    async def switch(self, host: str, release: HostRelease, epoch: int) -> list[UnannouncedChange]:
        """Verify a release's files on the host, and atomically make it the version that the
        component runs at its next start.

        Returns the edited files that a package has replaced, which are restored. Raises
        `StepFailed` if a file is missing or has the wrong checksum.
        """
        ...

    async def record_kubelet(self, host: str, release: HostRelease, epoch: int) -> None:
        """Record the release of the running kubelet, which the host's watchdog reinstalls if pawl
        installs another one and does not return to start it."""
        ...

    async def set_flags(
        self, host: str, component: str, flags: Sequence[str], epoch: int, grace: int = 0
    ) -> None:
        """Atomically replace the flags for the component's next start.

        Args:
            grace: The terminationGracePeriodSeconds to add to a static pod manifest that has none.
                0 adds nothing.
        """
        ...

    async def stop(
        self,
        host: str,
        component: str,
        timeout: float,
        epoch: int,
        *,
        restart_release: HostRelease | None = None,
        checked_at_uptime: float | None = None,
    ) -> None:
        """Send SIGTERM and wait for the component to exit. pawl never sends SIGKILL.

        Stopping containerd first terminates the host's remaining containers, as a shutdown does.

        Args:
            timeout: The time to wait, in seconds.
            restart_release: The release that `recover` starts if this process never restarts the
                component. None means that the component is stopped permanently. A release without
                files means that the installed binary is started as it is.
            checked_at_uptime: The host's `Hosts.uptime` from before the safety check. The host
                rejects the command if it arrives more than `CHECK_TTL_SECONDS` later, because
                other members may have failed since. Using the host's uptime avoids comparing two
                clocks.

        Raises:
            Temporary: The component did not exit in time, or the safety check has expired.
        """
        ...

    async def start(self, host: str, component: str, epoch: int) -> None:
        """Start the component and return once its process exists. The caller checks its health.

        For containerd, raise `StepFailed` unless its CRI plugin loads.
        """
        ...

    async def recover(self, host: str, component: str, epoch: int) -> None:
        """Restart a component that a pawl process stopped and did not start again, with the version
        and flags that were recorded on the host.

        Does nothing if the component has been started since.
        """
        ...
