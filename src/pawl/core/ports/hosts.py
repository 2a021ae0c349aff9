"""The ports for operations on hosts.

`Hosts` covers operations that are the same on every host. `Runtime` manages components by name
("etcd", "kubelet"); only its adapter knows whether a component is a systemd unit or a static pod.

Every operation that makes a change carries the fencing `epoch` of the pawl process. The host stores
the highest epoch that it has seen and rejects a lower one with `Fenced`, atomically with the
change, so a suspended or duplicate process cannot change anything. All operations are idempotent.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Literal, Protocol

import msgspec

from pawl.core.model.facts.cluster import FileChecksums


class StagedFile(msgspec.Struct, frozen=True, kw_only=True):
    """A file to stage on a host. `path` is a verified local copy, or None if the host already has
    the file."""

    name: str
    path: Path | None
    sha256: str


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


class Hosts(Protocol):
    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        """Store `epoch` on the host, and return its records of out-of-service components.

        Raises `Fenced` if the host has accepted a higher epoch.
        """
        ...

    async def record_plan(self, host: str, digest: str, status: PlanStatus, epoch: int) -> None:
        """Record the status of a verified plan in a file that only root can write."""
        ...

    async def plan_status(self, host: str, digest: str) -> PlanStatus | None:
        """Return the status that `record_plan` last wrote, or None. Reads only."""
        ...

    async def listens(self, host: str, port: int) -> bool | None:
        """Return whether a process listens on the TCP port; None if unknown. Reads only."""
        ...

    async def uptime(self, host: str) -> float:
        """Return the host's uptime in seconds. Read-only."""
        ...

    async def component_log(self, host: str, component: str) -> str:
        """Return the last few hundred lines of a component's log, unredacted; "" if it has none."""
        ...

    async def active_package_manager(self, host: str) -> str:
        """Return the name of the process that holds the package manager's lock, or "".
        Read-only."""
        ...

    async def restore_snapshot(
        self,
        host: str,
        snapshot: Path,
        expected_revision: int,
        epoch: int,
        etcdutl_checksums: Collection[str],
    ) -> str:
        """Test a snapshot by restoring it into a temporary directory and counting its keys.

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
"""How a component is delivered to a host.

- `files`: pawl uploads the binaries into a directory per version.
- `file`: Like `files`, but the running binary is a regular file elsewhere. It is copied to the
  version directory only when a version is staged or replaced.
- `image`: The host pulls an image, so `stage` only needs the checksums of the binaries in it.
- `packages`: pawl uploads packages, which replace the installed ones. The host keeps no copy of the
  old packages.
"""


KubeadmPart = Literal["apply", "node", "kube-proxy", "coredns"]


class Kubeadm(Protocol):
    async def upgrade(self, host: str, part: KubeadmPart, release: HostRelease, epoch: int) -> None:
        """Run one part of `kubeadm upgrade` with a release that is staged on the host.

        "apply" updates the cluster's configuration and the host's, and runs once per cluster.
        "node" updates only the host's configuration. The other parts upgrade one add-on. Static pod
        manifests and certificates are not changed. Raises `StepFailed` with kubeadm's last output.
        """
        ...

    async def list_images(self, host: str, version: str, config: str) -> list[str]:
        """Return the images that the staged kubeadm of `version` lists.

        `config` is the cluster's ClusterConfiguration as YAML. Raises `StepFailed`.
        """
        ...

    async def pull_image(self, host: str, image: str) -> None:
        """Pull an image unless the host already has it. Raises `StepFailed`."""
        ...

    async def renew(self, host: str, epoch: int) -> None:
        """Renew all kubeadm-managed certificates on the host, without restarting anything.

        Raises `StepFailed` with kubeadm's last output.
        """
        ...


class Runtime(Protocol):
    def delivery(self, component: str) -> Delivery:
        """Return how a release of the component is delivered to a host."""
        ...

    async def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], epoch: int
    ) -> None:
        """Upload a version next to the running one, verify its checksums, and move it into place.

        Files that are already on the host with the right checksum are not uploaded again.
        """
        ...

    async def checksums(self, host: str, component: str, version: str) -> FileChecksums:
        """Hash the files of a version on the host. Returns {} if there are none. Read-only."""
        ...

    async def has_image(self, host: str, component: str, version: str) -> bool:
        """Return whether the image that a version was staged from is still on the host.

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
        """Validate the flags with the staged binary, and return one message per error.
        Read-only."""
        ...

    async def switch(self, host: str, release: HostRelease, epoch: int) -> None:
        """Verify the release's files on the host, and atomically select it for the next start.

        Raises `StepFailed` if a file is missing or has the wrong checksum.
        """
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

        Args:
            timeout: The time to wait, in seconds.
            restart_release: The release that `recover` starts if this process never restarts the
                component. None means that the component is stopped permanently.
            checked_at_uptime: The host's `Hosts.uptime` from before the safety check. The host
                rejects the command if it arrives more than `timeouts.check_ttl` later, because
                other members may have failed since. Using the host's uptime avoids comparing two
                clocks.

        Raises:
            Temporary: The component did not exit in time, or the safety check has expired.
        """
        ...

    async def start(self, host: str, component: str, epoch: int) -> None:
        """Start the component and return once its process exists. The caller checks its health."""
        ...

    async def recover(self, host: str, component: str, epoch: int) -> None:
        """Restart a component that was left stopped, with its recorded release and flags.

        Does nothing if the component has been started since.
        """
        ...
