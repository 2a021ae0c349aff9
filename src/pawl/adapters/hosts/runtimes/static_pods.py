"""`Runtime` for clusters made by kubeadm: static pods, and a kubelet from a package.

A static pod is stopped by taking its manifest out of the kubelet's directory, changed while it is
away, and started by putting it back in one rename. So the old pod has ended before the new one is
asked for: a manifest that is changed in place leaves the kubelet waiting for up to 40 s
(docs/benchmarks.md).

The host pulls images itself, from where its container runtime has them. The programs in them are
taken out, compared with the plan's SHA-256 and asked about flags before anything stops: the
official images hold the released files.
"""

from __future__ import annotations

import asyncio
import posixpath
import time
from collections.abc import Sequence

from pawl.adapters.artifacts.catalog import COMPONENTS, PACKAGES
from pawl.adapters.hosts import flagcheck, hashing
from pawl.adapters.hosts.runtimes import images, installable
from pawl.adapters.hosts.runtimes.manifest import Manifest
from pawl.adapters.hosts.runtimes.pods import ENDPOINT
from pawl.adapters.hosts.runtimes.units import Units
from pawl.adapters.hosts.ssh import SshHosts
from pawl.model.errors import StepFailed, Temporary
from pawl.model.facts import kubeadm_flags
from pawl.model.facts.cluster import Sums
from pawl.model.facts.images import image_of
from pawl.model.settings.layout import KUBEADM_FLAGS, KUBELET_CONFIG, LayoutConfig
from pawl.model.settings.policy import TimeoutConfig
from pawl.ports.hosts import Delivery, Release, StagedFile

POLL_SECONDS = 0.2
ENDED_SECONDS = 2.0
"""From the end of a pod's container until its kubelet has done with the pod. A manifest that comes
back sooner is looked at only 10 to 15 s later (measured, docs/benchmarks.md)."""
START_SECONDS = 90.0
"""Until the kubelet has made a pod's sandbox and container: 1 to 3 s in the lab, 37 s were seen
while its API server did not answer."""
_CRICTL = f"""\
{ENDPOINT}component=$1 pod=$2
shift 2
running() {{ # the ids of its running containers
	crictl ps -q --state Running --label io.kubernetes.pod.namespace=kube-system \\
		--label "io.kubernetes.pod.name=$pod" --label "io.kubernetes.container.name=$component"
}}
pid() {{ # of its main process, on the host
	id=$(running | head -n 1)
	[ -z "$id" ] || crictl inspect --output go-template --template '{{{{.info.pid}}}}' "$id"
}}
"""
"""With the component and the name of its pod. By the pod it is told from others of that name in
kube-system: a second scheduler, say."""
RUNNING = f"{_CRICTL}running\n"
ENDED = f"""\
{_CRICTL}pid=$(pid) tenths=0
while [ -n "$pid" ] && [ -e "/proc/$pid" ] && [ "$tenths" -lt 50 ]; do
	sleep 0.1
	tenths=$((tenths + 1))
done
running
"""
"""As `RUNNING`, after up to 5 s in which it ends. Each `crictl` takes CPU from a component that is
about to end, so the kernel is asked."""
PROGRAM = f"""\
{hashing.DIGEST}{_CRICTL}pid=$(pid)
[ -z "$pid" ] || digest <"/proc/$pid/exe"
"""
"""Through /proc the bytes are those that run, whatever the image is called."""
IN_CONTAINER = f"""\
{hashing.DIGEST}{_CRICTL}pid=$(pid)
[ -n "$pid" ] || exit 0
for name; do
	file=/proc/$pid/root/usr/local/bin/$name
	[ ! -f "$file" ] || printf '%s  %s\\n' "$(digest <"$file")" "$name"
done
"""
UNPACK = f"""\
{hashing.WRITE}cd -- "$1"
shift
for name; do
	dpkg-deb --fsys-tarfile "$name.deb" | tar -xO "./usr/bin/$name" | write "$name"
	[ -s "$name" ] || rm -f -- "$name"
done 2>/dev/null
ls
"""
"""What lies in no package, or in one of another kind, is not there afterwards."""


class StaticPods:
    """`Runtime` for static pods. The kubelet's unit is delegated to `Units`."""

    def __init__(self, hosts: SshHosts, layout: LayoutConfig, timeouts: TimeoutConfig) -> None:
        self._hosts = hosts
        self._layout = layout
        self._timeouts = timeouts
        self._units = Units(hosts, layout, timeouts)
        self._ended: dict[tuple[str, str], float] = {}
        """When the container of a pod was seen to have ended, by host and component."""
        self._images: dict[tuple[str, str], str] = {}
        """The results of `images.preferred_name`, by host and image."""

    def comes_as(self, component: str) -> Delivery:
        if self._layout.is_pod(component):
            return "image"
        return "file" if self._layout.program_of(component) else "packages"

    async def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], epoch: int
    ) -> None:
        if not self._layout.is_pod(component):

            async def upload(directory: str) -> None:
                await self._bring(host, component, directory, files)
                await self._installable(host, component, version, directory, files)

            await self._units.lay(host, component, version, files, epoch, upload)
            return
        image = await self._image(host, await self._manifest(host, component), version)

        async def take_out(directory: str) -> None:
            names, seconds = [f.name for f in files], self._timeouts.stage
            for pull in (False, True):  # where other bytes lie there, the registry may have others
                lacks = await images.extract(
                    self._hosts, host, image, component, directory, names, seconds, pull=pull
                )
                found = await self._units.listed(host, directory)
                if all(f.name in lacks or found.get(f.name) == f.sha256 for f in files):
                    break
            for file in (f for f in files if f.name in lacks):
                if file.path is None:
                    raise StepFailed(
                        f"{image} has no program {file.name}, and this machine no copy of it: pawl "
                        f"artifact fetch {component} {version}. Then: pawl resume."
                    )
                await self._hosts.send(host, file.path, posixpath.join(directory, file.name))

        same = await images.same(self._hosts, host, image, self._directory(component, version))
        await self._units.lay(host, component, version, files, epoch, take_out, anew=not same)

    async def _bring(
        self, host: str, component: str, directory: str, files: Sequence[StagedFile]
    ) -> None:
        """Send the files into a new directory of the host, but not the programs that it can take
        out of their packages there."""
        packages = [f for f in files if f.name.endswith(PACKAGES)]
        others = [f for f in files if f not in packages]
        if packages:
            await self._units.bring(host, component, directory, packages)
            argv = ["/bin/sh", "-c", UNPACK, "sh", directory, *(f.name for f in others)]
            there = (await self._hosts.run(host, argv, seconds=self._timeouts.stage)).split()
            others = [f for f in others if f.name not in there]
        if others:
            await self._units.bring(host, component, directory, others)

    async def _installable(
        self, host: str, component: str, version: str, directory: str, files: Sequence[StagedFile]
    ) -> None:
        """Raise `StepFailed` where packages in a directory of the host need what it lacks."""
        names = [f.name for f in files if f.name.endswith(PACKAGES)]
        if not names:
            return
        packages = frozenset(name.rpartition(".")[0] for name in names)
        argv = ["/bin/sh", "-c", installable.ASK, "sh", directory, names[0]]
        said = await self._hosts.run(host, argv, seconds=self._timeouts.stage)
        if lacking := "; ".join(installable.lacking(said, packages)):
            raise StepFailed(
                f"the packages of {component} {version} cannot be installed on {host}: {lacking}. "
                "Install that there first, then: pawl resume."
            )

    async def sums(self, host: str, component: str, version: str) -> Sums:
        laid = await self._units.sums(host, component, version)
        if laid or not self._layout.is_pod(component):
            return laid
        if (await self._manifest(host, component)).version != version:
            return {}
        names = COMPONENTS[component].binaries
        said = await self._ask(host, component, IN_CONTAINER, *names, seconds=hashing.SECONDS)
        return hashing.parsed(said)

    async def has_image(self, host: str, component: str, version: str) -> bool:
        if not self._layout.is_pod(component):
            return True
        image = await self._image(host, await self._manifest(host, component), version)
        directory = self._directory(component, version)
        return await images.same(self._hosts, host, image, directory) is not False

    async def program(self, host: str, component: str) -> str:
        if not self._layout.is_pod(component):
            return await self._units.program(host, component)
        return (await self._ask(host, component, PROGRAM, seconds=hashing.SECONDS)).strip()

    async def accepts_flags(
        self, host: str, component: str, version: str, flags: Sequence[str]
    ) -> tuple[str, ...]:
        if self._layout.variable_of(component) == KUBEADM_FLAGS[1]:
            # Its unit names the file, kubeadm-flags.env does not.
            flags = (*kubeadm_flags.left(flags, version), f"--config={KUBELET_CONFIG}")
        said = await self._units.accepts_flags(host, component, version, flags)
        if self._layout.is_pod(component):  # its files are where its manifest mounts them
            return tuple(filter(None, map(flagcheck.wherever_asked, said)))
        return said

    async def switch(self, host: str, release: Release, epoch: int) -> None:
        component, version = release.component, release.version
        directory = self._directory(component, version)
        sums = hashing.listed(release.files)
        if self._layout.is_pod(component):
            await self._hosts.guarded(
                host, epoch, "commit", "", directory, stdin=sums, timeout=hashing.SECONDS
            )
            manifest = await self._manifest(host, component)
            changed = manifest.with_image(await self._image(host, manifest, version))
            await self._demand_compared(host, changed)
            await self._change(host, manifest, changed, epoch)
            return
        if self._layout.program_of(component):
            await self._units.switch(host, release, epoch)
            return
        packages = [name for name in sorted(release.files) if name.endswith(PACKAGES)]
        if not packages:
            raise StepFailed(
                f"the plan knows no package of {component} {version} for {host}: set "
                "`artifacts.packages` to where it lies, and make a new plan."
            )
        await self._hosts.guarded(
            host,
            epoch,
            "package",
            directory,
            *packages,
            stdin=sums,
            timeout=self._timeouts.stage,
        )

    async def set_flags(
        self, host: str, component: str, flags: Sequence[str], epoch: int, grace: int = 0
    ) -> None:
        if not self._layout.is_pod(component):
            await self._units.set_flags(host, component, flags, epoch)
            return
        manifest = await self._manifest(host, component)
        changed = manifest.with_flags(flags)
        await self._change(host, manifest, changed.with_grace(grace) if grace else changed, epoch)

    async def stop(
        self,
        host: str,
        component: str,
        timeout: float,
        epoch: int,
        *,
        back_to: Release | None = None,
        since: float | None = None,
    ) -> None:
        if not self._layout.is_pod(component):
            await self._units.stop(host, component, timeout, epoch, back_to=back_to, since=since)
            return
        path, ran = self._layout.flags_file(component), back_to.version if back_to else ""
        await self._hosts.guarded(host, epoch, "park", component, path, ran, since=since)
        if await self._until(host, component, runs=False, seconds=timeout):
            self._ended[host, component] = time.monotonic()
            return
        raise Temporary(
            f"the pod of {component} on {host} still runs {timeout:g} s after its manifest was "
            "taken away; see `journalctl -u kubelet` there",
            delay=5.0,
        )

    async def start(self, host: str, component: str, epoch: int) -> None:
        if not self._layout.is_pod(component):
            await self._units.start(host, component, epoch)
            return
        await self._place(host, component, epoch, "pod")

    async def revive(self, host: str, component: str, epoch: int) -> None:
        if not self._layout.is_pod(component):
            await self._units.revive(host, component, epoch)
            return
        await self._place(host, component, epoch, "before")

    async def _place(self, host: str, component: str, epoch: int, which: str) -> None:
        path = self._layout.flags_file(component)
        if text := await self._hosts.read_file(host, self._kept(component, which)):
            await self._demand_compared(host, Manifest(text, component))
        ended = self._ended.pop((host, component), 0.0)
        await asyncio.sleep(max(0.0, ended + ENDED_SECONDS - time.monotonic()))
        await self._hosts.guarded(host, epoch, "place", component, path, which)
        if not await self._until(host, component, runs=True, seconds=START_SECONDS):
            raise StepFailed(
                f"the kubelet on {host} did not start {component} within {START_SECONDS:g} s."
            )

    async def _until(self, host: str, component: str, *, runs: bool, seconds: float) -> bool:
        """Wait until the component's container runs, or none does; return whether it came so."""
        end = time.monotonic() + seconds
        while True:
            said = await self._ask(host, component, RUNNING if runs else ENDED)
            if bool(said.strip()) == runs:
                return True
            if time.monotonic() >= end:
                return False
            await asyncio.sleep(POLL_SECONDS)

    async def _demand_compared(self, host: str, manifest: Manifest) -> None:
        """Raise `StepFailed` where the pod would start from another image than was compared."""
        directory = self._directory(manifest.component, manifest.version)
        await images.demand_same(self._hosts, host, manifest.image, directory, START_SECONDS)

    async def _image(self, host: str, manifest: Manifest, version: str) -> str:
        """Return the image that the static pod runs at `version`."""
        image = image_of(manifest.image, version)
        if (host, image) not in self._images:
            self._images[host, image] = await images.preferred_name(self._hosts, host, image)
        return self._images[host, image]

    def _directory(self, component: str, version: str) -> str:
        """Return where the programs of a release lie on a host."""
        return posixpath.join(self._layout.root, component, version)

    async def _ask(
        self, host: str, component: str, script: str, *more: str, seconds: float = 0.0
    ) -> str:
        """Return what a script says that begins with `_CRICTL`."""
        node = (await self._hosts.connections.inventory.find(host)).node_name
        argv = ["/bin/sh", "-c", script, "sh", component, f"{component}-{node}", *more]
        return await self._hosts.ask(host, argv, seconds=seconds)

    async def _manifest(self, host: str, component: str) -> Manifest:
        """Return the manifest that a start takes: one that was changed, else the one in place."""
        for path in (self._kept(component, "pod"), self._layout.flags_file(component)):
            if text := await self._hosts.read_file(host, path):
                return Manifest(text, component)
        raise StepFailed(
            f"{component} has no manifest in {self._layout.manifests} on {host}: is "
            "`layout.manifests` the kubelet's staticPodPath?"
        )

    async def _change(self, host: str, before: Manifest, after: Manifest, epoch: int) -> None:
        """Write the manifest that a start takes. The one that runs is never changed in its
        place."""
        component = before.component
        await self._hosts.guarded(
            host, epoch, "keep", component, self._layout.flags_file(component)
        )
        if after.text != before.text:
            next_one = self._kept(component, "pod")
            await self._hosts.write_file(host, next_one, before.text, after.text, epoch)

    def _kept(self, component: str, which: str) -> str:
        """Return where guard.sh has the manifest that a start takes ("pod"), or took ("before")."""
        return f"{self._layout.epoch}.stopped/{component}/{which}.yaml"
