"""Simulated implementations of the interfaces for accessing hosts (`Hosts`), installing and
restarting components (`Runtime`) and running kubeadm (`Kubeadm`)."""

from collections.abc import Collection, Sequence
from pathlib import Path

from msgspec.structs import replace

from pawl.core.model.actions import UpgradeAddOns
from pawl.core.model.changes import ObjectUpdate, UnannouncedChange
from pawl.core.model.errors import ArtifactError, StepFailed, Temporary
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS, at_release
from pawl.core.model.facts.certificates import YEAR
from pawl.core.model.facts.cluster import FileChecksums, Installed
from pawl.core.model.facts.etcd_settings import EtcdSettings
from pawl.core.model.facts.images import short_name, version_of
from pawl.core.model.packages import Capability
from pawl.core.model.plan import Plan, Step
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_COREDNS
from pawl.core.ports.artifacts import SignedIndex
from pawl.core.ports.hosts import (
    Delivery,
    HostRelease,
    KubeadmPart,
    NoteName,
    OutOfServiceRecord,
    PlanStatus,
    StagedFile,
)
from pawl.simulator import watchdog
from pawl.simulator.machine import SimHost, Unit
from pawl.simulator.ports import require_recent_check
from pawl.simulator.process import SSH, PawlProcess, SimPort
from pawl.simulator.world import World

SHUTDOWN_SECONDS = 1.0
"""The time for which a host stays reachable after a reboot is requested."""
BALANCER, POD = "198.18.200.1", "198.18.201.1"
"""The IP addresses of the simulated API server clients: the load balancer, and a pod that connects
through the Kubernetes Service."""


class SimHosts(SimPort):
    async def reach(self, host: str) -> tuple[World, SimHost]:
        world = await self._process.spend(SSH)
        return world, world.host(host)

    async def guarded(self, host: str, epoch: int) -> tuple[World, SimHost]:
        """Return a simulated host after acquiring its lock and checking the caller's fencing token
        (epoch)."""
        world, found = await self.reach(host)
        if seconds := world.slow_locks.get(host):
            await self._process.spend(seconds)
            world.host(host)
        found.fence(world.epoch_file, epoch)
        return world, found

    async def changing(self, host: str, epoch: int) -> tuple[World, SimHost]:
        """Return a host as `guarded` does, but raise `Temporary` once after its watchdog has
        started components."""
        world, found = await self.guarded(host, epoch)
        if found.has_recovered:
            found.has_recovered = False
            raise Temporary(f"{host} restarted its components while pawl was disconnected.", 1.0)
        return world, found

    async def postpone_recovery(self, epoch: int) -> None:
        world = await self._process.spend(0.0)
        for host in world.hosts.values():
            if host.up and epoch >= host.epochs.get(world.epoch_file, 0):
                watchdog.renew(world, host)

    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        world, found = await self.guarded(host, epoch)
        found.has_recovered = False
        if "kubelet" not in found.stopped:
            found.previous_kubelet = ""
        stopped = [
            OutOfServiceRecord(what="stopped", name=name, epoch=r.epoch, version=r.version)
            for name, r in found.stopped.items()
            if not found.units[name].up
        ]
        drained = [
            OutOfServiceRecord(what="drained", name=name, epoch=entry.drained_by)
            for name, entry in world.balancer.items()
            if host == (world.balancer_host or name) and entry.drained_by
        ]
        return (*stopped, *drained)

    async def watch_cordon(self, host: str, node: str, owner: str, epoch: int) -> None:
        world = await self._process.spend(0.0)
        found = world.host(host)
        found.fence(world.epoch_file, epoch)
        found.cordon = (node, owner) if owner else None
        watchdog.renew(world, found)

    async def record_plan(self, host: str, digest: str, status: PlanStatus, epoch: int) -> None:
        world, found = await self.guarded(host, epoch)
        found.plans[world.epoch_file, digest] = status

    async def plan_status(self, host: str, digest: str) -> PlanStatus | None:
        world, found = await self.reach(host)
        return found.plans.get((world.epoch_file, digest))

    async def write_note(self, host: str, name: NoteName, text: str, epoch: int) -> None:
        world, found = await self.guarded(host, epoch)
        if found.is_state_read_only:
            raise StepFailed(f"{host}: cannot write the note {name}: Read-only file system")
        found.notes.setdefault(world.epoch_file, {})[name] = text

    async def record_drain_state(
        self, host: str, epoch: int, state: str, server: str, since: float | None = None
    ) -> None:
        """Record on the host that a server was drained from the load balancer or re-enabled."""
        world, found = await self.guarded(host, epoch)
        require_recent_check(world, found, since)
        if state in ("drain", "ready"):
            world.balancer[server].drained_by = epoch if state == "drain" else 0

    async def connected_peers(self, host: str, port: int) -> frozenset[str]:
        """Return the addresses of the clients that are currently connected to a simulated API
        server.

        The load balancer opens a new one every seven seconds until the server is drained, and a pod
        reconnects every five seconds.
        """
        world = await self._process.spend(2.0)
        entry = world.balancer[host]
        until = world.now if entry.admin == "ready" else entry.drained_at
        sent, direct = int(until / 7) % 50_000, int(world.now / 5) % 50_000
        return frozenset({f"{BALANCER}:{sent}", f"{POD}:{direct}"})

    async def uptime(self, host: str) -> float:
        world, found = await self.reach(host)
        return world.now - found.booted

    async def reboot(
        self, host: str, boot_id: str, epoch: int, *, checked_at_uptime: float | None = None
    ) -> None:
        world, found = await self.changing(host, epoch)
        require_recent_check(world, found, checked_at_uptime)
        if found.boot_id == boot_id and not found.rebooting:
            found.rebooting = True
            world.later(SHUTDOWN_SECONDS, lambda: world.shut_down(host))
            world.changed("reboot", host)
        world.trigger("after", "reboot", host)

    async def component_log(self, host: str, component: str) -> str:
        _, found = await self.reach(host)
        unit = found.units.get(component)
        if unit is None:
            return ""
        crash = f"{unit.last_error}\n"
        return f"starting {component} {unit.version}\n{crash if unit.restarts else ''}"

    async def has_program(self, host: str, name: str) -> bool:
        await self.reach(host)
        return True  # The simulator runs no commands.

    async def file_identity(self, host: str, path: str) -> str:
        _, found = await self.reach(host)
        return found.data_identity if found.disk_has_data else ""

    async def remove_staged(self, host: str, component: str, version: str, epoch: int) -> None:
        world, found = await self.guarded(host, epoch)
        if found.staged.get(component, {}).pop(version, None):
            world.changed("remove-staged", f"{host}/{component} {version}")

    async def change_times(self, host: str, installed: Installed) -> dict[str, float]:
        edited = (await self.reach(host))[1].edited
        return {path: at for path, (owner, at) in edited.items() if owner == installed.component}

    async def active_package_manager(self, host: str) -> str:
        world, _ = await self.reach(host)
        return world.installing.get(host, "")

    async def renew_certificates(
        self, host: str, directory: str, files: Sequence[str], epoch: int
    ) -> str:
        world, found = await self.guarded(host, epoch)
        world.trigger("before", "renew-certificates", host)
        await self._process.spend(2.0)
        found.renewed = dict.fromkeys(files, world.now + YEAR)
        world.changed("renew-certificates", host)
        world.trigger("after", "renew-certificates", host)
        return found.current.get("kubelet", "")

    async def install_certificates(self, host: str, epoch: int) -> list[UnannouncedChange]:
        _, found = await self.guarded(host, epoch)
        found.certificates, found.renewed = found.certificates | found.renewed, {}
        return []

    async def has_v2_data(
        self, host: str, etcd: EtcdSettings, etcdutl_checksums: Collection[str]
    ) -> bool:
        _, found = await self.reach(host)
        return found.has_v2_requests

    async def restore_snapshot(
        self,
        host: str,
        snapshot: Path,
        expected_revision: int,
        epoch: int,
        etcdutl_checksums: Collection[str],
    ) -> str:
        await self.guarded(host, epoch)
        await self._process.spend(0.7)
        return f"Test restore on {host}: 1000 keys at revision {expected_revision}."


def coredns_of(kubernetes: str) -> str:
    """Return the CoreDNS release that the simulated kubeadm of a Kubernetes version installs."""
    minor = Minor.parse(kubernetes)
    return KUBEADM_COREDNS.get(min(minor, max(KUBEADM_COREDNS)), "1.8.6")


def _start_rollout(world: World, part: str, version: str) -> bool:
    """Set a simulated add-on's image to the one that this kubeadm version installs, and return
    whether the image changed.

    The pods on all control plane nodes are replaced at once.
    """
    found = next((a for w, a in world.add_ons.items() if KUBEADM_ADD_ONS.get(w) == part), None)
    if found is None or part in world.kubeadm_settings.disabled_add_ons:
        return False
    if part == "kube-proxy":
        release = world.kubeadm_config  # kubeadm ignores its own version (observed with 1.34.3).
    else:
        release = world.kubeadm_settings.coredns or coredns_of(version)
    images = at_release(found.images, release)
    if not version_of(images[0][1]):
        images = ((part, f"registry.k8s.io/{part}:v{release}"),)
    workers = sum("control-plane" not in world.hosts[n.host].roles for n in world.nodes.values())
    return found.roll(images, world.now, 1 + workers)


class SimKubeadm(SimPort):
    def __init__(self, process: PawlProcess, hosts: SimHosts) -> None:
        super().__init__(process)
        self._hosts = hosts

    async def preview(
        self, plan: Plan, steps: Sequence[Step], hosts: Sequence[str]
    ) -> list[ObjectUpdate]:
        """Return the updates that a test has prepared, and an empty one for each add-on that is
        upgraded without a host. The simulator has no whole objects."""
        planned = {step.id for step in steps}
        updates = [u for u in self._process.world.object_updates if u.step in planned]
        for step in steps:
            if isinstance(action := step.action, UpgradeAddOns) and not action.host:
                empty = ObjectUpdate(step=step.id, version=action.target, before={}, after={})
                updates += [replace(empty, part=KUBEADM_ADD_ONS[name]) for name in action.old]
        return updates

    async def write(self, update: ObjectUpdate) -> None:
        world = await self._call_api()
        if update is world.overwritten:
            world.overwritten, world.kubeadm_config = None, update.version
            return
        if update.after:
            raise StepFailed("the simulator has no saved objects to write.")
        if _start_rollout(world, update.part, update.version):
            world.changed("kubeadm-upgrade", f"runner {update.part} {update.version}")

    async def differences(self, update: ObjectUpdate) -> list[UnannouncedChange]:
        return [c for c in self._process.world.foreign_changes if c.subject in update.after]

    async def upgrade(
        self,
        host: str,
        part: KubeadmPart,
        release: HostRelease,
        epoch: int,
        update: ObjectUpdate | None = None,
    ) -> None:
        world, found = await self._hosts.guarded(host, epoch)
        if found.staged.get("kubelet", {}).get(release.version) != release.files:
            raise StepFailed(f"kubeadm {release.version} is not staged on {host}.")
        target = f"{host} {part} {release.version}"
        world.trigger("before", "kubeadm-upgrade", target)
        await self._process.spend(2.0)
        world.api()
        if part == "apply":
            world.kubeadm_config = release.version
        if _start_rollout(world, part, release.version) or target not in world.configured:
            world.configured.add(target)
            world.changed("kubeadm-upgrade", target)
        world.trigger("after", "kubeadm-upgrade", target)

    async def overwritten(self, plan: Plan, host: str, version: str) -> ObjectUpdate | None:
        world, _ = await self._hosts.reach(host)
        return world.overwritten

    async def restore_kubelet_files(self, host: str, epoch: int) -> bool:
        world, _ = await self._hosts.reach(host)
        if world.rewritten_kubelets.get(host):
            raise StepFailed(world.rewritten_kubelets[host])
        return world.rewritten_kubelets.pop(host, None) is not None

    async def restore_cri_socket(self, host: str, node: str, epoch: int) -> None:
        world, _ = await self._hosts.guarded(host, epoch)
        world.configured.add(f"{host} cri-socket")

    async def list_images(self, host: str, version: str, config: str) -> list[str]:
        await self._hosts.reach(host)
        tags = {"kube-proxy": f"v{version}", "coredns": f"v{coredns_of(version)}", "pause": "3.10"}
        return [f"registry.k8s.io/{name}:{tag}" for name, tag in tags.items()]

    async def pull_image(self, host: str, image: str) -> None:
        world, _ = await self._hosts.reach(host)
        if short_name(image) in world.unpullable_images:
            raise StepFailed(f"cannot pull {image} on {host}: not found.")

    async def set_package_minor(self, host: str, path: str, old: str, new: str, epoch: int) -> None:
        _, found = await self._hosts.guarded(host, epoch)
        minors = found.package_sources.get(path, ())
        found.package_sources[path] = tuple(new if minor == old else minor for minor in minors)


class SimRuntime(SimPort):
    def __init__(self, process: PawlProcess, hosts: SimHosts, *, packages: bool = False) -> None:
        """Create the simulated interface for installing and restarting components. With `packages`,
        kubelets are installed from OS packages.

        All other components are always installed as files.
        """
        super().__init__(process)
        self._hosts = hosts
        self._packages = packages

    def delivery(self, component: str) -> Delivery:
        return "packages" if self._packages and component == "kubelet" else "files"

    async def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], epoch: int
    ) -> None:
        world, found = await self._hosts.guarded(host, epoch)
        target = f"{host}/{component} {version}"
        world.trigger("before", "stage", target)
        if (component, version) in world.bad_checksums:
            raise ArtifactError(
                f"{component} {version} on {host} does not match its checksum; nothing was "
                "installed. Fetch it again with `pawl artifact fetch`."
            )
        checksums = {f.name: f.sha256 for f in files}
        lost = (host, component, version) in world.lost_images
        found.unstaged.discard((component, version))
        if found.staged.setdefault(component, {}).get(version) != checksums or lost:
            if not found.disk_free:
                raise StepFailed(f"{target} could not be staged: No space left on device")
            world.lost_images.discard((host, component, version))
            found.staged[component][version] = checksums
            world.changed("stage", target)
        world.trigger("after", "stage", target)

    async def checksums(self, host: str, component: str, version: str) -> FileChecksums:
        _, found = await self._hosts.reach(host)
        if (component, version) in found.unstaged:
            # Only a running container shows the files of an image.
            is_stopped_pod = component in found.pods and not found.units[component].up
            if is_stopped_pod or self.delivery(component) == "packages":
                return {}
        return found.staged.get(component, {}).get(version, {})

    async def packaged_checksums(self, host: str, component: str, version: str) -> FileChecksums:
        return await self.checksums(host, component, version)

    async def capabilities(
        self, host: str, package_format: str, names: Collection[str]
    ) -> tuple[Capability, ...]:
        return ()  # simulated packages have no dependencies

    async def signature_error(
        self, host: str, packages: Sequence[Path], index: SignedIndex | None
    ) -> str | None:
        await self._hosts.reach(host)
        return None  # simulated packages have a trusted signature

    async def has_image(self, host: str, component: str, version: str) -> bool:
        return (host, component, version) not in self._process.world.lost_images

    async def running_checksum(self, host: str, component: str) -> str:
        _, found = await self._hosts.reach(host)
        unit = found.units.get(component)
        return unit.checksum if unit is not None and unit.up else ""

    async def flag_errors(
        self, host: str, component: str, version: str, flags: Sequence[str]
    ) -> tuple[str, ...]:
        world, found = await self._hosts.reach(host)
        if version not in found.staged.get(component, {}):
            raise StepFailed(f"{component} {version} is not staged on {host}.")
        if component == "containerd" and (why := world.refused_configurations.get((host, version))):
            return (why,)
        return tuple(
            why
            for (name, at), why in world.refused_flags.items()
            if at == version and any(f.split("=")[0] == name for f in flags)
        )

    async def switch(self, host: str, release: HostRelease, epoch: int) -> list[UnannouncedChange]:
        world, found = await self._hosts.changing(host, epoch)
        component, version = release.component, release.version
        target = f"{host}/{component} to {version}"
        world.trigger("before", "switch", target)
        world.host(host)
        if found.staged.get(component, {}).get(version) != release.files:
            raise StepFailed(f"{component} {version} on {host} is not what was approved.")
        if found.current.get(component) != version:
            found.current[component] = version
            world.changed("switch", target)
        world.trigger("after", "switch", target)
        return []

    async def record_kubelet(self, host: str, release: HostRelease, epoch: int) -> None:
        world = self._process.world
        found = world.host(host)
        found.fence(world.epoch_file, epoch)
        found.previous_kubelet = release.version
        watchdog.renew(world, found)

    async def set_flags(
        self, host: str, component: str, flags: Sequence[str], epoch: int, grace: int = 0
    ) -> None:
        world, found = await self._hosts.changing(host, epoch)
        if grace and component in found.pods:
            found.grace[component] = grace
        if found.flags.get(component) != tuple(flags):
            found.flags[component] = tuple(flags)
            world.changed("set-flags", f"{host}/{component} {' '.join(flags)}")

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
        world, found = await self._hosts.changing(host, epoch)
        require_recent_check(world, found, checked_at_uptime)
        target = f"{host}/{component}"
        found.record(component, epoch, restart_release.version if restart_release else "")
        if component == "kubelet" and restart_release and found.stopped.keys() & found.pods:
            found.previous_kubelet = restart_release.version
        watchdog.renew(world, found)
        world.trigger("before", "stop", target)
        world.host(host)
        if component in found.pods and not found.units["kubelet"].up:
            raise Temporary(f"no kubelet is running on {host} to stop {component}.", 5.0)
        if world.stop(found, component):
            world.changed("stop", target)
        world.trigger("after", "stop", target)
        end = world.now + timeout
        await self._process.spend(0.1)
        while found.units[component].state == "stopping":
            if world.now >= end:
                raise Temporary(f"{component} on {host} still runs after {timeout:g} s.", 5.0)
            await self._process.spend(0.5)

    async def start(self, host: str, component: str, epoch: int) -> None:
        world, found = await self._hosts.changing(host, epoch)
        if component == "kubelet":
            found.set_pod_recovery(rolls_forward=True)
        self._start(world, found, component)
        if component == "containerd" and found.units[component].state != "up":
            raise StepFailed(f"the CRI plugin of containerd on {host} did not load.")

    def _start(self, world: World, found: SimHost, component: str) -> None:
        target = f"{found.name}/{component}"
        world.trigger("before", "start", target)
        world.host(found.name)
        if component in found.pods and not found.units["kubelet"].up:
            raise StepFailed(f"no kubelet on {found.name} has started {component}.")
        if (found.name, component, found.current.get(component)) in world.lost_images:
            raise StepFailed(f"the image of {component} on {found.name} has changed.")
        if world.start(found, component):
            world.changed("start", target)
        found.stopped.pop(component, None)
        if (
            not found.stopped
            and found.units.get("kubelet", Unit()).version != found.previous_kubelet
        ):
            found.previous_kubelet = ""  # The record is from before a reboot.
        world.trigger("after", "start", target)

    async def recover(self, host: str, component: str, epoch: int) -> None:
        world, found = await self._hosts.guarded(host, epoch)
        if component in found.stopped:
            found.revert(component)
            if component == "kubelet":
                found.set_pod_recovery(rolls_forward=False)
            self._start(world, found, component)
