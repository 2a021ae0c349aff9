"""Installs, stops and starts components that run as systemd units from standalone binaries.
Implements the `Runtime` interface.

Each version has its own directory under `layout.root`. The `current` link points to the version
that the unit starts. If the unit starts a regular file instead (`layout.binaries`), pawl replaces
that file and saves the previous binary in a version directory. It does the same for containerd.
Components that come from packages are installed with the host's package manager.
"""

import asyncio
import hashlib
import posixpath
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from pathlib import Path

from pawl.core.adapters.artifacts.catalog import RELEASED_WITH
from pawl.core.adapters.hosts import (
    flagcheck,
    hashing,
    operations,
    package_signatures,
    scripts,
    unit_reader,
)
from pawl.core.adapters.hosts.responses import parsing_output_of
from pawl.core.adapters.hosts.runtimes import containerd
from pawl.core.adapters.hosts.runtimes.transfers import Transfers
from pawl.core.adapters.hosts.ssh import SshHosts, changed_files
from pawl.core.formats.host_config import unit_edits
from pawl.core.formats.host_config.units import Unit
from pawl.core.model.binaries import contains_files
from pawl.core.model.changes import UnannouncedChange
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import Fenced, StepFailed, Temporary, Unreachable
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.facts.cluster import FileChecksums
from pawl.core.model.facts.flags import name_of
from pawl.core.model.packages import Capability, package_files, parse_capabilities
from pawl.core.model.settings.layout import CONTAINERD, LayoutConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.model.text import single_line
from pawl.core.model.version import printed_version
from pawl.core.ports.artifacts import SignedIndex
from pawl.core.ports.hosts import Delivery, HostRelease, StagedFile

POLL_SECONDS = 0.1
PROBE_SECONDS = 60.0
"""The timeout for validating flags with a binary. It takes 0.2 s on an idle core when cached."""
START_SECONDS = 60.0
"""Seconds to wait for systemd to run a queued start job when systemd or the disk is busy."""
COPY = scripts.load("copy_binaries")
INSPECT_INSTALLED = scripts.load("digest", "inspect_binary")
WAIT_FOR_EXIT = scripts.load("wait_for_unit_exit")
"""A script that waits up to one second for a unit's main process to exit.

It polls /proc, because each `systemctl` call takes 15 ms of CPU time from the component that is
shutting down.
"""
DRY_RUN = scripts.load("simulate_install")
LIST_CAPABILITIES = scripts.load("list_capabilities")
KILLED = (-1, 124)
"""The exit statuses of a remote command that mean the `timeout` utility killed it.

GNU timeout is itself killed by the SIGKILL (-1). The uutils version (Ubuntu 25.10 and later) exits
with 124.
"""


class Units:
    """Manages the components that run as systemd units. It makes every change through pawl's
    fencing script (guard.sh) on the host."""

    def __init__(
        self,
        hosts: SshHosts,
        layout: LayoutConfig,
        timeouts: TimeoutConfig,
        probe_seconds: float = PROBE_SECONDS,
        *,
        containerd_packages: bool = False,
    ) -> None:
        self._containerd_packages = containerd_packages
        self._hosts = hosts
        self._probe_seconds = probe_seconds
        self._layout = layout
        self._timeouts = timeouts
        self._transfers = Transfers(hosts, timeouts.stage)
        self._running = hashing.RunningChecksums()

    def delivery(self, component: str) -> Delivery:
        packages = self._containerd_packages
        return operations.unit_delivery(self._layout, component, containerd_packages=packages)

    async def _binary_path(self, host: str, component: str) -> str:
        """Return the regular file that pawl replaces to upgrade a component, or "" if there is
        none."""
        if component == CONTAINERD and not self._containerd_packages:
            return await containerd.binary_path(self._hosts, host)
        return self._layout.binary_path(component)

    async def _replaced_path(self, host: str, component: str, names: Collection[str]) -> str:
        """Like `_binary_path`, for a release with these file names. A release that was saved
        without its packages replaces the binaries of the installed packages."""
        if self.delivery(component) == "packages" and not package_files(names):
            return posixpath.join(operations.PACKAGED_BINARIES, component)
        return await self._binary_path(host, component)

    async def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], epoch: int
    ) -> None:
        async def upload(directory: str) -> None:
            await self._upload_files(host, component, directory, files)
            if package_files(f.name for f in files):
                await self._require_installable(host, f"{component} {version}", directory, epoch)

        await self.stage_with(host, component, version, files, epoch, upload)

    async def stage_with(
        self,
        host: str,
        component: str,
        version: str,
        files: Sequence[StagedFile],
        epoch: int,
        populate: Callable[[str], Awaitable[None]],
        *,
        force: bool = False,
    ) -> None:
        """Upload a release's binaries to the directory `layout.root` on a host without activating
        them, unless they are already there.

        Args:
            populate: Puts the files in the given temporary directory on the host. They are verified
                before they are moved to their final location.
            force: Stage the release even if it is already there.
        """
        final = self._directory(component, version)
        directory = posixpath.dirname(final)
        expected = {f.name: f.sha256 for f in files}
        checksums = hashing.format_checksums(expected)
        guarded = partial(self._hosts.guarded, stdin=checksums, timeout=self._timeouts.stage)
        await self._hosts.guarded(host, epoch, "cleanup", posixpath.join(directory, ".pawl-"))
        if not force and contains_files(
            await self._staged_checksums(host, component, version), expected
        ):
            await guarded(host, epoch, *operations.stage(final, expected).words)
            return
        # The epoch makes the path unique to this process, and a retry reuses the same disk space.
        upload = posixpath.join(directory, f".pawl-{version}-{epoch}")
        try:
            await populate(upload)
            await guarded(host, epoch, *operations.stage(final, expected, upload).words)
        except Unreachable, Fenced:
            raise
        except StepFailed:
            await self._hosts.guarded(host, epoch, "remove", upload)
            raise

    async def _require_installable(
        self, host: str, release: str, directory: str, epoch: int
    ) -> None:
        """Raise `StepFailed` if a dry run fails to install the packages in a host's directory."""
        cause = await self._hosts.guarded(
            host, epoch, "try-packages", DRY_RUN, directory, timeout=self._timeouts.stage
        )
        if cause:
            raise StepFailed(
                f"the packages of {release} cannot be installed on {host}: "
                f"{single_line(cause[-2000:]).rstrip('.')}. Fix that on the host, then run "
                "`pawl run`."
            )

    async def _upload_files(
        self, host: str, component: str, directory: str, files: Sequence[StagedFile]
    ) -> None:
        """Upload release files to a new directory on a host. If the host already has them
        installed, copy them from that location instead."""
        names = [f.name for f in files]
        binary = await self._replaced_path(host, component, names)
        if binary and all(f.path is None for f in files):
            argv = ["/bin/sh", "-c", COPY, "sh", posixpath.dirname(binary), directory, *names]
            await self._hosts.run(host, argv, seconds=self._timeouts.stage)
            return
        await self._transfers.transfer(host, directory, files)

    async def checksums(self, host: str, component: str, version: str) -> FileChecksums:
        staged = await self._staged_checksums(host, component, version)
        if self.delivery(component) != "file":
            return staged
        installed_version, installed = await self._installed_release(host, component)
        return staged | installed if installed_version == version else staged

    async def packaged_checksums(self, host: str, component: str, version: str) -> FileChecksums:
        installed_version, installed = await self._installed_release(host, component)
        return installed if installed_version == version else {}

    async def capabilities(
        self, host: str, package_format: str, names: Collection[str]
    ) -> tuple[Capability, ...]:
        argv = ["/bin/sh", "-c", LIST_CAPABILITIES, "sh", package_format, *sorted(names)]
        output = await self._hosts.query(host, argv)
        return tuple(c for c in parse_capabilities(output.replace("\n", ",")) if c.name in names)

    async def signature_error(
        self, host: str, packages: Sequence[Path], index: SignedIndex | None
    ) -> str | None:
        return await package_signatures.signature_error(
            self._hosts.connections, host, packages, index
        )

    def _directory(self, component: str, version: str) -> str:
        """Return the directory on a host that holds a release's binaries. Raises `StepFailed` if it
        is outside the configured root directory (`layout.root`)."""
        if any("/" in name or name == ".." for name in (component, version)):
            raise StepFailed(f"{component!r} {version!r} is not a valid component and version.")
        return posixpath.join(self._layout.root, component, version)

    async def _staged_checksums(self, host: str, component: str, version: str) -> FileChecksums:
        """Return the checksums of a version's files under `layout.root` on a host."""
        argv = ["/bin/sh", "-c", hashing.LISTING, "sh", self._directory(component, version)]
        # All hosts do this at once, for files that left the page cache long ago. Virtual machines
        # that share their storage can be slow.
        return hashing.parse_checksums(
            await self._hosts.query(host, argv, seconds=self._timeouts.stage)
        )

    async def _installed_release(self, host: str, component: str) -> tuple[str, FileChecksums]:
        """Return the version of the binary that a systemd unit starts, when that binary is a
        regular file rather than a link, and the checksums of its release.

        The checksums cover the release's binaries in the same directory. Returns ("", {}) if the
        file does not exist.
        """
        file = await self._replaced_path(host, component, ())
        names = RELEASED_WITH.get(component, (component,))
        argv = ["/bin/sh", "-c", INSPECT_INSTALLED, "sh", file, *names]
        version_output, _, checksums = (
            await self._hosts.query(host, argv, seconds=self._timeouts.stage)
        ).partition("\n")
        version = printed_version(component, version_output)
        if version_output and not version:
            raise StepFailed(
                f"cannot determine the version of {file} on {host}, so pawl could not roll it "
                f"back: `{file} --version` printed {single_line(version_output)!r}"
            )
        return version, hashing.parse_checksums(checksums)

    async def has_image(self, host: str, component: str, version: str) -> bool:
        return True

    async def running_checksum(self, host: str, component: str) -> str:
        argv = ["/bin/sh", "-c", hashing.HASH_RUNNING_BINARY, "sh", self._layout.unit_of(component)]
        query = partial(self._hosts.query, host, seconds=hashing.TIMEOUT_SECONDS)
        return await self._running.read(host, component, lambda known: query([*argv, known]))

    async def flag_errors(
        self, host: str, component: str, version: str, flags: Sequence[str]
    ) -> tuple[str, ...]:
        binary = posixpath.join(self._directory(component, version), component)
        if component == CONTAINERD:
            return await containerd.configuration_errors(
                self._hosts, host, binary, version, replaces_files=not self._containerd_packages
            )
        argv = ["env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/nonexistent"]
        stop_flags, given = flagcheck.probe_of(component, flags).stop_flags, flags
        unit = await self._read_unit(host, component)
        if self._layout.supports.kubeadm_phases:  # the upgrade removes kubeadm's obsolete flags
            written = {use.flag for use in unit.flags() if use.path == kubeadm_flags.FILE}
            obsolete = written.difference(kubeadm_flags.left(written, version))
            given = [flag for flag in flags if flag not in obsolete]
        if unit.by_environment:
            # etcd exits immediately if a setting is passed as both a flag and an environment
            # variable.
            others = [f for f in flags if name_of(f) not in map(name_of, stop_flags)]
            argv, given = [*argv, *map(unit_edits.to_assignment, others)], ()
        argv += ["timeout", "-s", "KILL", str(int(self._probe_seconds))]
        argv += [binary, *given, *stop_flags]
        result = await self._hosts.connections.run(host, argv, timeout=self._probe_seconds + 5)
        if result.code in KILLED:
            raise Unreachable(
                f"{component} {version} on {host} did not finish validating the current flags "
                f"within {self._probe_seconds:g} s"
            )
        if result.code in (126, 127):
            return (
                f"{binary} cannot be run on {host}: {result.error_line}. Check whether "
                "`layout.root` is "
                "mounted noexec or blocked by fapolicyd.",
            )
        return flagcheck.validation_errors(
            component, flags, result.code, f"{result.out}\n{result.err}"
        )

    async def switch(self, host: str, release: HostRelease, epoch: int) -> list[UnannouncedChange]:
        self._directory(release.component, release.version)  # rejects a path outside the root
        delivery = self.delivery(release.component)
        file = await self._binary_path(host, release.component) if delivery == "file" else ""
        words = [*operations.switch(self._layout, release, delivery, posixpath.dirname(file)).words]
        if words[0] == "replace":  # The guard keeps the installed release, unless it is packaged.
            words += [(await self._installed_release(host, release.component))[0] if file else ""]
        output = await self._hosts.guarded(
            host,
            epoch,
            *words,
            stdin=hashing.format_checksums(release.files),
            timeout=self._timeouts.stage if words[0] == "package" else hashing.TIMEOUT_SECONDS,
        )
        return changed_files(host, output)

    async def set_flags(
        self, host: str, component: str, flags: Sequence[str], epoch: int, grace: int = 0
    ) -> None:
        unit = await self._read_unit(host, component)
        changes = unit_edits.with_flags(unit, flags)
        if not changes:
            await self._hosts.claim(host, epoch)
        for path, text in changes.items():
            old, new = (hashlib.sha256(t.encode()).hexdigest() for t in (unit.files[path], text))
            name = self._layout.unit_of(component)
            command = [*operations.write(path).words, old, new, component, name]
            await self._hosts.guarded(host, epoch, *command, stdin=text, timeout=START_SECONDS)

    async def _read_unit(self, host: str, component: str) -> Unit:
        """Return a component's systemd unit, which is empty for a static pod."""
        if not (name := self._layout.unit_of(component)):
            return Unit(component)
        result = await self._hosts.connections.query(
            host,
            ["/bin/sh", "-s", "--", name],
            timeout=self._hosts.call_seconds,
            stdin=f'{unit_reader.FUNCTIONS}print_unit "$1" && echo end\n',
        )
        if not result.out.rstrip().endswith("\nend"):
            raise Unreachable(f"Reading {name} on {host} failed: {result.error_line[-300:]}")
        with parsing_output_of(host):
            unit = unit_reader.parse(result.out, name, component)
            unit.flags()  # raises an error for an oversized command line
        return unit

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
        unit = self._layout.unit_of(component)
        if component == CONTAINERD:
            await containerd.stop_containers(self._hosts, host, epoch)
        command = [*operations.stop(self._layout, component).words]
        checksums = (
            hashing.format_checksums(restart_release.files) if restart_release is not None else ""
        )
        if restart_release is not None:
            command += await self._record_arguments(host, restart_release)
        await self._hosts.guarded(host, epoch, *command, stdin=checksums, since=checked_at_uptime)
        end = time.monotonic() + timeout
        while True:
            wait_argv = ["/bin/sh", "-c", WAIT_FOR_EXIT, "sh", unit]
            await self._hosts.connections.query(host, wait_argv, timeout=self._hosts.call_seconds)
            state = await self._active_state(host, unit)
            if state in ("inactive", "failed"):
                return
            if state == "active" and await self._was_restarted(host, unit):
                raise Temporary(
                    suggestion(
                        t"{unit} on {host} was started again after pawl stopped it; if this "
                        t"repeats, check the units in `systemctl list-dependencies --reverse "
                        t"{unit}`"
                    ),
                    delay=1.0,
                )
            if time.monotonic() >= end:
                raise Temporary(
                    suggestion(
                        t"{unit} on {host} is still {state} {timeout:g} s after SIGTERM; pawl "
                        t"never sends SIGKILL; check `journalctl -u {unit}` on the host"
                    ),
                    delay=5.0,
                )
            await asyncio.sleep(POLL_SECONDS)

    async def record_kubelet(self, host: str, release: HostRelease, epoch: int) -> None:
        command = ["record", "kubelet", self._layout.unit_of("kubelet")]
        command += await self._record_arguments(host, release)
        checksums = hashing.format_checksums(release.files)
        await self._hosts.guarded(host, epoch, *command, stdin=checksums)

    async def _record_arguments(self, host: str, release: HostRelease) -> list[str]:
        """Return the arguments with which guard.sh records a release for a later recovery."""
        component = release.component
        return [
            posixpath.join(self._layout.root, component) if release.files else "",
            release.version,
            kubeadm_flags.FILE if component == "kubelet" else "",
            posixpath.dirname(await self._replaced_path(host, component, release.files)),
        ]

    async def _was_restarted(self, host: str, unit: str) -> bool:
        """Return whether a unit is active although its stop job is no longer queued."""
        argv = ["systemctl", "show", "-p", "ActiveState", "-p", "Job", "--", unit]
        result = await self._hosts.connections.query(host, argv, timeout=self._hosts.call_seconds)
        return {"ActiveState=active", "Job="} <= set(result.out.splitlines())

    async def start(self, host: str, component: str, epoch: int) -> None:
        await self._hosts.guarded(host, epoch, *operations.start(self._layout, component).words)
        await self._wait_for_start(host, component)

    async def recover(self, host: str, component: str, epoch: int) -> None:
        unit, seconds = self._layout.unit_of(component), self._timeouts.stage
        await self._hosts.guarded(host, epoch, "recover", component, unit, timeout=seconds)
        await self._wait_for_start(host, component)

    async def _wait_for_start(self, host: str, component: str) -> None:
        unit = self._layout.unit_of(component)
        requested_at = time.monotonic()
        while True:
            # "activating" is sufficient: a Type=notify unit stays in that state until the component
            # is ready, and a crash-looping unit keeps returning to it.
            state = await self._active_state(host, unit)
            if state in ("active", "activating"):
                if component == CONTAINERD:
                    await containerd.require_cri(self._hosts, host)
                return
            queued = state in ("inactive", "unknown")
            wait_seconds = max(self._hosts.call_seconds, START_SECONDS if queued else 0.0)
            if time.monotonic() >= requested_at + wait_seconds:
                if state == "unknown":
                    raise Temporary(
                        f"systemd on {host} did not report the state of {unit}.", delay=2.0
                    )
                raise StepFailed(f"{unit} on {host} is {state} after `systemctl start`.")
            await asyncio.sleep(POLL_SECONDS)

    async def _active_state(self, host: str, unit: str) -> str:
        argv = ["systemctl", "show", "-p", "ActiveState", "--", unit]
        result = await self._hosts.connections.query(host, argv, timeout=self._hosts.call_seconds)
        return result.out.strip().partition("=")[2] or "unknown"
