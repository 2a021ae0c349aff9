"""Installs, stops and starts the components of a kubeadm cluster, which are static pods and a
kubelet from a package. Implements the `Runtime` interface.

pawl stops a static pod by moving its manifest out of the kubelet's directory, edits the manifest
there, and starts the pod by moving it back atomically. The old pod has therefore terminated before
the new one is created. Editing a manifest in place delays the kubelet by up to 40 s
(docs/project/benchmarks.md).

Each host pulls images through its own container runtime. Before anything is stopped, pawl extracts
the binaries, verifies them against the plan's SHA-256 checksums and validates the flags with them.
This works because the official images contain the released binaries.
"""

import asyncio
import logging
import posixpath
import time
from collections.abc import Collection, Sequence
from functools import partial
from pathlib import Path

from pawl.core.adapters.artifacts.catalog import COMPONENTS
from pawl.core.adapters.hosts import flagcheck, hashing, operations, scripts
from pawl.core.adapters.hosts.runtimes import images
from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.adapters.hosts.runtimes.pods import CRICTL_PRELUDE
from pawl.core.adapters.hosts.runtimes.units import Units
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.model.changes import UnannouncedChange
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import CheckExpired, StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import FileChecksums
from pawl.core.model.facts.flags import value_of
from pawl.core.model.facts.images import image_of
from pawl.core.model.packages import Capability
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.model.text import single_line
from pawl.core.ports.artifacts import SignedIndex
from pawl.core.ports.hosts import Delivery, HostRelease, StagedFile

POLL_SECONDS = 0.5
"""The pause between queries of the container runtime, each of which takes 25 ms of CPU time."""
POD_CLEANUP_SECONDS = 2.0
"""Seconds that the kubelet needs to clean up a static pod after its container exits.

If the manifest is restored sooner, the kubelet picks it up only 10 to 15 s later (measured).
"""
START_SECONDS = 90.0
"""Seconds to wait for the kubelet to create a static pod's sandbox and container.

This took 1 to 3 s in a test cluster, and 37 s while the kubelet's API server was unresponsive.
"""
EXIT_SECONDS = 50.0
"""Seconds in which a pod without a shutdown delay exits: the kubelet's file check interval (20 s)
plus the default grace period (30 s)."""
_CRICTL = CRICTL_PRELUDE + scripts.load("pod")
"""Shell code that is prepended to every script that inspects a static pod. Its arguments are a
component name and a pod name.

The pod name distinguishes the container from others with the same name in kube-system, such as a
second scheduler.
"""
RUNNING = _CRICTL + scripts.load("wait_for_pod_start")
"""A script that waits about 5 s for a pod to start, then lists its running containers."""
WAIT_FOR_EXIT = _CRICTL + scripts.load("wait_for_pod_exit")
"""A script that waits up to 5 s for a pod's process to exit, then lists running containers.

It polls /proc, because each `crictl` call takes CPU time from the component that is shutting down.
"""
HASH_RUNNING_BINARY = hashing.DIGEST + _CRICTL + scripts.load("hash_process", "hash_pod_binary")
"""A script that hashes a pod's running binary through /proc, regardless of the image tag."""
IN_CONTAINER = hashing.DIGEST + _CRICTL + scripts.load("hash_pod_files")
TERMINATE = _CRICTL + scripts.load("terminate_pod")


class StaticPods:
    """Manages the components that run as static pods. Operations on systemd units, such as the
    kubelet, are delegated to `Units`. `proxied_port` is the API server port if node-local proxies
    connect to it without a readiness check, and otherwise 0."""

    def __init__(
        self,
        hosts: SshHosts,
        layout: LayoutConfig,
        timeouts: TimeoutConfig,
        *,
        containerd_packages: bool = False,
        proxied_port: int = 0,
    ) -> None:
        self._proxied_port = proxied_port
        self._hosts = hosts
        self._layout = layout
        self._timeouts = timeouts
        self._units = Units(hosts, layout, timeouts, containerd_packages=containerd_packages)
        self._running = hashing.RunningChecksums()
        self._overdue: set[tuple[str, str]] = set()
        """The host and component of each pod that kept running after its last stop."""
        self._exited_at: dict[tuple[str, str], float] = {}
        """The monotonic time at which each pod's container was seen to exit, by host and
        component."""
        self._images: dict[tuple[str, str], str] = {}
        """A cache of the image reference that each host should use (see `images.preferred_name`),
        by host and image."""

    def delivery(self, component: str) -> Delivery:
        return "image" if self._layout.is_pod(component) else self._units.delivery(component)

    async def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], epoch: int
    ) -> None:
        if not self._layout.is_pod(component):
            await self._units.stage(host, component, version, files, epoch)
            return
        image = await self._image(host, await self._manifest(host, component), version)
        extracted = False

        async def extract_binaries(directory: str) -> None:
            nonlocal extracted
            names, seconds = [f.name for f in files], self._timeouts.stage
            lacks = await images.extract(
                self._hosts, host, image, component, directory, names, seconds, pull=extracted
            )
            extracted = True
            for file in (f for f in files if f.name in lacks):
                if file.path is None:
                    raise StepFailed(
                        suggestion(
                            t"{image} does not contain {file.name}, and there is no local copy. "
                            t"Run `pawl artifact fetch {component} {version}`, then `pawl run`."
                        )
                    )
                await self._hosts.send(host, file.path, posixpath.join(directory, file.name))

        same = await images.matches_staged(
            self._hosts, host, image, self._directory(component, version)
        )
        stage = partial(self._units.stage_with, host, component, version, files, epoch)
        try:
            await stage(extract_binaries, force=not same)
        except StepFailed as error:
            if not extracted or isinstance(error, Temporary):
                raise
            # The host's copy of the image failed verification, so pull the image and retry.
            await stage(extract_binaries, force=True)

    async def checksums(self, host: str, component: str, version: str) -> FileChecksums:
        staged = await self._units.checksums(host, component, version)
        if staged or not self._layout.is_pod(component):
            return staged
        if (await self._manifest(host, component)).version != version:
            return {}
        names = COMPONENTS[component].binaries
        output = await self._run_pod_script(
            host, component, IN_CONTAINER, *names, seconds=hashing.TIMEOUT_SECONDS
        )
        return hashing.parse_checksums(output)

    async def packaged_checksums(self, host: str, component: str, version: str) -> FileChecksums:
        return await self._units.packaged_checksums(host, component, version)

    async def capabilities(
        self, host: str, package_format: str, names: Collection[str]
    ) -> tuple[Capability, ...]:
        return await self._units.capabilities(host, package_format, names)

    async def signature_error(
        self, host: str, packages: Sequence[Path], index: SignedIndex | None
    ) -> str | None:
        return await self._units.signature_error(host, packages, index)

    async def has_image(self, host: str, component: str, version: str) -> bool:
        if not self._layout.is_pod(component):
            return True
        image = await self._image(host, await self._manifest(host, component), version)
        directory = self._directory(component, version)
        return await images.matches_staged(self._hosts, host, image, directory) is not False

    async def running_checksum(self, host: str, component: str) -> str:
        if not self._layout.is_pod(component):
            return await self._units.running_checksum(host, component)
        run = partial(self._run_pod_script, host, component, seconds=hashing.TIMEOUT_SECONDS)
        return await self._running.read(host, component, partial(run, HASH_RUNNING_BINARY))

    async def flag_errors(
        self, host: str, component: str, version: str, flags: Sequence[str]
    ) -> tuple[str, ...]:
        output = await self._units.flag_errors(host, component, version, flags)
        if self._layout.is_pod(component):  # the pod's file paths exist only in its container
            return tuple(filter(None, map(flagcheck.strip_environment_errors, output)))
        return output

    async def switch(self, host: str, release: HostRelease, epoch: int) -> list[UnannouncedChange]:
        component, version = release.component, release.version
        directory = self._directory(component, version)
        checksums = hashing.format_checksums(release.files)
        if self._layout.is_pod(component):
            if release.files:  # A failed repair restores an image that pawl has never staged.
                seconds = hashing.TIMEOUT_SECONDS
                await self._hosts.guarded(
                    host, epoch, "commit", "", directory, stdin=checksums, timeout=seconds
                )
            manifest = await self._manifest(host, component)
            changed = manifest.with_image(await self._image(host, manifest, version))
            await self._require_verified_image(host, changed)
            await self._stage_manifest(host, manifest, changed, epoch)
            return []
        return await self._units.switch(host, release, epoch)

    async def record_kubelet(self, host: str, release: HostRelease, epoch: int) -> None:
        await self._units.record_kubelet(host, release, epoch)

    async def set_flags(
        self, host: str, component: str, flags: Sequence[str], epoch: int, grace: int = 0
    ) -> None:
        if not self._layout.is_pod(component):
            await self._units.set_flags(host, component, flags, epoch)
            return
        manifest = await self._manifest(host, component)
        changed = manifest.with_flags(flags)
        await self._stage_manifest(
            host, manifest, changed.with_grace(grace) if grace else changed, epoch
        )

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
        if not self._layout.is_pod(component):
            await self._units.stop(
                host,
                component,
                timeout,
                epoch,
                restart_release=restart_release,
                checked_at_uptime=checked_at_uptime,
            )
            return
        path, previous_version = (
            self._layout.manifest_of(component),
            restart_release.version if restart_release else "",
        )
        guarded = partial(self._hosts.guarded, host, epoch, since=checked_at_uptime)
        if is_overdue := (host, component) in self._overdue:
            pod, kubelet = await self._pod_name(host, component), self._layout.unit_of("kubelet")
            await guarded("script", TERMINATE, component, pod, path, kubelet)
            self._overdue.remove((host, component))
        else:
            await guarded(*operations.stop(self._layout, component).words, previous_version)
            timeout = timeout if component == "kube-apiserver" else min(timeout, EXIT_SECONDS)
        if await self._wait_for_container(host, component, runs=False, seconds=timeout):
            self._exited_at[host, component] = time.monotonic()
            return
        if not is_overdue:  # Otherwise, the watchdog may have restored the manifest.
            self._overdue.add((host, component))
        # The caller repeats its safety checks before the next call terminates the pod.
        raise CheckExpired(
            f"the {component} pod on {host} is still running {timeout:g} s after its manifest was "
            "removed; check `journalctl -u kubelet` on the host",
            delay=5.0,
        )

    async def start(self, host: str, component: str, epoch: int) -> None:
        if not self._layout.is_pod(component):
            await self._units.start(host, component, epoch)
            return
        await self._restore_manifest(host, component, epoch, "pod")

    async def recover(self, host: str, component: str, epoch: int) -> None:
        if not self._layout.is_pod(component):
            await self._units.recover(host, component, epoch)
            return
        await self._restore_manifest(host, component, epoch, "before")

    async def _restore_manifest(self, host: str, component: str, epoch: int, which: str) -> None:
        saved = operations.saved_manifest(self._layout, component, which)
        if text := await self._hosts.read_file(host, saved):
            manifest = Manifest(text, component)
            await self._require_verified_image(host, manifest)
            if self._proxied_port and component == "kube-apiserver":
                await self._reject_until_authorizing(host, manifest, epoch)
        self._overdue.discard((host, component))
        ended = self._exited_at.pop((host, component), 0.0)
        await asyncio.sleep(max(0.0, ended + POD_CLEANUP_SECONDS - time.monotonic()))
        words = operations.start(self._layout, component).words
        await self._hosts.guarded(host, epoch, *words, which)
        if not await self._wait_for_container(host, component, runs=True, seconds=START_SECONDS):
            raise StepFailed(
                f"the kubelet on {host} did not start {component} within {START_SECONDS:g} s."
            )

    async def _reject_until_authorizing(self, host: str, manifest: Manifest, epoch: int) -> None:
        """Reject remote connections while the API server starts, or log a warning."""
        reason = "the API server does not listen on all addresses"
        if value_of(manifest.flags, "--bind-address") in (None, "0.0.0.0", "::"):
            words = operations.reject_until_authorizing(self._proxied_port).words
            reason = single_line(await self._hosts.guarded(host, epoch, *words))
        if reason:
            logging.getLogger("pawl.ssh").warning(
                "Clients may receive 403 Forbidden while the API server on %s starts, because pawl "
                "cannot add its temporary iptables rule (%s). See docs/how-to/kubespray.md.",
                host,
                reason,
            )

    async def _wait_for_container(
        self, host: str, component: str, *, runs: bool, seconds: float
    ) -> bool:
        """Wait until the container is running (or stopped, if not `runs`); False on timeout."""
        end = time.monotonic() + seconds
        while True:
            output = await self._run_pod_script(host, component, RUNNING if runs else WAIT_FOR_EXIT)
            if bool(output.strip()) == runs:
                return True
            if time.monotonic() >= end:
                return False
            await asyncio.sleep(POLL_SECONDS)

    async def _require_verified_image(self, host: str, manifest: Manifest) -> None:
        """Raise `StepFailed` if the manifest's image differs from the one that pawl verified."""
        directory = self._directory(manifest.component, manifest.version)
        await images.require_staged(self._hosts, host, manifest.image, directory, START_SECONDS)

    async def _image(self, host: str, manifest: Manifest, version: str) -> str:
        """Return the image that the static pod runs at `version`."""
        image = image_of(manifest.image, version)
        if (host, image) not in self._images:
            self._images[host, image] = await images.preferred_name(self._hosts, host, image)
        return self._images[host, image]

    def _directory(self, component: str, version: str) -> str:
        """Return the directory on a host that contains the binaries of a component version."""
        return posixpath.join(self._layout.root, component, version)

    async def _pod_name(self, host: str, component: str) -> str:
        return f"{component}-{(await self._hosts.connections.inventory.find(host)).node_name}"

    async def _run_pod_script(
        self, host: str, component: str, script: str, *more: str, seconds: float = 0.0
    ) -> str:
        """Run a read-only script on a host to inspect a static pod, and return its output. The
        script must start with the shared shell code in `_CRICTL`.

        Raises:
            Unreachable: The script failed, for example because the container runtime did not
                respond. The pod may be healthy, so the step is retried instead of rolled back.
        """
        pod = await self._pod_name(host, component)
        argv = ["/bin/sh", "-c", script, "sh", component, pod, *more]
        timeout = seconds or self._hosts.call_seconds
        result = await self._hosts.connections.query(host, argv, timeout=timeout)
        if result.code != 0:
            raise Unreachable(
                f"the {component} pod on {host} cannot be inspected ({result.error_line}); check "
                "the container runtime on the host"
            )
        return result.out

    async def _manifest(self, host: str, component: str) -> Manifest:
        """Return the manifest that a static pod will use at its next start. This is pawl's edited
        copy if there is one, and otherwise the active manifest."""
        saved = operations.saved_manifest(self._layout, component)
        if text := await self._hosts.read_file(host, saved, self._layout.manifest_of(component)):
            return Manifest(text, component)
        raise StepFailed(
            f"{component} has no manifest in {self._layout.manifests} on {host}. Check that "
            "`layout.manifests` matches the kubelet's staticPodPath."
        )

    async def _stage_manifest(
        self, host: str, before: Manifest, after: Manifest, epoch: int
    ) -> None:
        """Save the manifest for the pod's next start, without modifying the active manifest."""
        component = before.component
        await self._hosts.guarded(
            host, epoch, "save-manifest", component, self._layout.manifest_of(component)
        )
        if after.text != before.text:
            staged_path = operations.saved_manifest(self._layout, component)
            await self._hosts.write_file(host, staged_path, before.text, after.text, epoch)
