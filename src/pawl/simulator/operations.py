"""List the operations of a plan on its hosts, by running its steps against a simulated copy.

The real executors decide what happens and in which order. Each of their calls to a port is recorded
as the operation that the port's real adapter runs.
"""

import math
import posixpath
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import anyio
from msgspec.structs import replace

from pawl.core.adapters.balancer import runtime as haproxy
from pawl.core.adapters.hosts import operations
from pawl.core.adapters.kubeadm import kubelet_files
from pawl.core.model.binaries import HostComponent
from pawl.core.model.changes import ObjectUpdate
from pawl.core.model.facts import certificates, flags, kubeadm_flags
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.images import short_name
from pawl.core.model.operations import HostOperations, Operation
from pawl.core.model.packages import package_files
from pawl.core.model.plan import Plan
from pawl.core.model.redaction import redact
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.hooks import HookConfig
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_LOCAL_KUBELET_SINCE
from pawl.core.ports.hosts import Delivery, HostRelease, StagedFile
from pawl.simulator.dry_run import prepare_run
from pawl.simulator.kubernetes.kube import SimLeaderLeases
from pawl.simulator.virtual import run_virtual
from pawl.simulator.world import World

CPU_SECONDS = 60.0
"""The limit for one simulation, which matters only for plans with hundreds of nodes."""
BINARY_BYTES = defaultdict(lambda: 80_000_000, etcd=21_000_000, containerd=30_000_000)
"""The typical size of one binary, by component. A plan has the sizes only of packages."""


def list_operations(plan: Plan, state: ClusterState, config: Config) -> HostOperations:
    """Return what the plan does on each host of a cluster in this state."""

    async def run() -> HostOperations:
        world, session, runner = prepare_run(plan, state, config)
        recorder = _Recorder(plan, state, config, world)
        session.holders = _WithoutLeases(session.process)
        for port in ("hosts", "runtime", "kubeadm", "hooks", "balancer"):
            if (simulated := getattr(session, port)) is not None:
                setattr(session, port, _RecordedPort(simulated, recorder))
        gap = "The plan is too large to simulate. To see some nodes, select them with --node."
        async with anyio.create_task_group() as group:
            group.start_soon(_cancel_if_slow, group.cancel_scope)
            ended = await runner().run()
            gap = "" if ended.outcome == "done" else f"The simulated run stopped: {ended.why}"
            group.cancel_scope.cancel()
        # The machines of a group have no SSH access, and the simulator invents their names.
        names = [host.name for host in state.hosts if host.ssh and host.name in recorder.listed]
        return HostOperations(
            hosts={name: tuple(recorder.listed[name]) for name in names},
            root=config.layout.root,
            records=posixpath.dirname(config.layout.epoch_file),
            gap=gap,
        )

    return run_virtual(run())


async def _cancel_if_slow(scope: anyio.CancelScope) -> None:
    end = time.thread_time() + CPU_SECONDS
    while True:
        await anyio.sleep(10.0)
        if time.thread_time() > end:
            scope.cancel()


class _WithoutLeases(SimLeaderLeases):
    """Makes every controller count as the leader, because any of them can lead during the run."""

    async def holder(self, component: str) -> str | None:
        return None


class _RecordedPort:
    """A simulated port that passes each call to the `_Recorder` method of the same name first."""

    def __init__(self, port: object, recorder: _Recorder) -> None:
        self._port, self._recorder = port, recorder
        self.delivery = recorder.delivery

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method: Callable[..., Any] = getattr(self._port, name)
        if (record := getattr(self._recorder, name, None)) is None:
            return method

        def call(*arguments: Any, **options: Any) -> Any:
            record(*arguments, **options)
            return method(*arguments, **options)

        return call


class _Recorder:
    """Has one method for each method of a port that changes more than pawl's own records."""

    def __init__(self, plan: Plan, state: ClusterState, config: Config, world: World) -> None:
        self.listed: dict[str, list[Operation]] = defaultdict(list)
        self._plan, self._state, self._config, self._world = plan, state, config, world
        self._layout, self._renewed = config.layout, set[str]()
        for host in (h for h in state.hosts if h.name in world.hosts):
            world.hosts[host.name].unstaged = {
                (it.component, it.selected_version)
                for it in host.installed
                if it.selected_version not in it.staged
            }

    def _add(self, host: str, *added: Operation) -> None:
        self.listed[host] += added

    def delivery(self, component: str) -> Delivery:
        if self._layout.is_pod(component):
            return "image"
        packages = bool(self._config.artifacts.containerd_packages)
        return operations.unit_delivery(self._layout, component, containerd_packages=packages)

    # -- Runtime -----------------------------------------------------------------------------

    def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], _: int
    ) -> None:
        names, size = [file.name for file in files], 0
        if self._layout.is_pod(component):
            self._add(host, _pull(component, f"the image of {component} {version}"))
        if version not in self._state.installed(host, component).staged:
            install = HostComponent(host=host, component=component, version=version)
            rows = (row for row in self._plan.binaries if row.is_for(install))
            size = next((row.package_bytes or 0 for row in rows), 0)
            size += BINARY_BYTES[component] * (len(names) - len(package_files(names)))
        directory = posixpath.join(self._layout.root, component, version)
        self._add(host, replace(operations.stage(directory, names), size=size))

    def switch(self, host: str, release: HostRelease, _: int) -> None:
        name, layout = release.component, self._layout
        if layout.is_pod(name):
            saved = operations.saved_manifest(layout, name)
            self._add(host, operations.write(saved, f"image version {release.version}"))
        else:
            place = posixpath.dirname(layout.binary_path(name))
            self._add(host, operations.switch(layout, release, self.delivery(name), place))

    def set_flags(
        self, host: str, component: str, new: Sequence[str], _: int, grace: int = 0
    ) -> None:
        path = self._state.installed(host, component).flags_file or f"the unit of {component}"
        if self._layout.is_pod(component):
            path = operations.saved_manifest(self._layout, component)
        changes = [flags.difference(self._world.hosts[host].flags.get(component, ()), new)]
        changes += [f"terminationGracePeriodSeconds: {grace}"] if grace else []
        self._add(host, operations.write(path, redact(", ".join(filter(None, changes)))))

    def stop(self, host: str, component: str, *_: object, **__: object) -> None:
        if component == "containerd":
            self._add(host, operations.stop_containers())
        self._add(host, operations.stop(self._layout, component))

    def start(self, host: str, component: str, _: int) -> None:
        port = self._config.proxied_port
        if port and component == "kube-apiserver" and self._layout.is_pod(component):
            self._add(host, operations.reject_until_authorizing(port))
        self._add(host, operations.start(self._layout, component))

    # -- Hosts and Hooks ---------------------------------------------------------------------

    def reboot(self, host: str, *_: object, **__: object) -> None:
        self._add(host, operations.reboot())

    def remove_staged(self, host: str, component: str, version: str, _: int) -> None:
        self._add(host, operations.remove_staged(self._layout, component, version))

    def renew_certificates(self, name: str, *_: object) -> None:
        host = self._state.host(name)  # The simulated copy has no certificates.
        files = [each.where for each in certificates.renewable(host, self._state)] if host else []
        self._add(name, operations.renew(certificates.directory(name, self._state), files))
        self._renewed.add(name)

    def install_certificates(self, host: str, _: int) -> None:
        if host in self._renewed:
            self._renewed.remove(host)
            self._add(host, operations.install_renewed())

    def restore_snapshot(self, host: str, *_: object) -> None:
        self._add(host, operations.trial_restore())

    def run(
        self, hook: HookConfig, host: str, _: Mapping[str, str], timeout: float, __: int
    ) -> None:
        if hook.run_on == "host":
            self._add(host, operations.hook(math.ceil(timeout), (), hook.command))

    # -- Kubeadm -----------------------------------------------------------------------------

    def upgrade(
        self, host: str, part: str, release: HostRelease, _: int, __: ObjectUpdate | None = None
    ) -> None:
        if part != "node":
            path = f"{operations.saved_objects(self._layout)}/{part}.json"
            self._add(host, operations.write(path, "kubeadm's objects, for a rollback"))
            return
        paths = [*kubelet_files.PATHS]
        is_recent = Minor.parse(release.version) >= KUBEADM_LOCAL_KUBELET_SINCE
        paths += [kubeadm_flags.KUBECONFIG] if is_recent and self._state.api_server(host) else []
        change = f"only if kubeadm {release.version} migrates it"
        self._add(host, *(operations.write(path, change) for path in paths))

    def restore_cri_socket(self, host: str, *_: object) -> None:
        self._add(host, operations.write(kubeadm_flags.FILE, "the CRI socket, if it is missing"))

    def pull_image(self, host: str, image: str) -> None:
        name = short_name(image)  # The simulator does not know the registry or the tag.
        self._add(host, _pull(name, f"the {name} image that the new kubeadm lists"))

    def set_package_minor(self, host: str, path: str, old: str, new: str, _: int) -> None:
        self._add(host, operations.write(path, f"the repository of {new} instead of {old}"))

    # -- Balancer ----------------------------------------------------------------------------

    def drain(self, name: str, *_: object, **__: object) -> None:
        self._balance(name, "leave", lambda server: [haproxy.set_state(server, "drain")])

    def enable(self, name: str, _: int) -> None:
        self._balance(
            name,
            "join",
            lambda server: [haproxy.enable_health(server), haproxy.set_state(server, "ready")],
        )

    def add(self, *_: object) -> None:
        self._edit_backend("add the new machine, also through the runtime socket")

    def remove(self, *_: object) -> None:
        self._edit_backend("remove the old machine, also through the runtime socket")

    def _balance(self, name: str, verb: str, requests: Callable[[str], list[str]]) -> None:
        if (config := self._config.load_balancer) is None:
            return
        if config.kind == "haproxy":
            names = (m.name for m in self._state.balancer if name in (m.host, m.name))
            sent = requests(f"{config.backend}/{next(names, 'NEW_MACHINE')}")
            self._add(config.host, *(operations.haproxy(config.socket, each) for each in sent))
        elif config.kind == "virtual-ip" or (config.kind == "health" and config.address):
            self._add(name, operations.virtual_ip(verb, name, config.vip_service))

    def _edit_backend(self, change: str) -> None:
        if (config := self._config.load_balancer) and config.kind == "haproxy":
            self._add(config.host, operations.write(config.config, change))


def _pull(name: str, image: str) -> Operation:
    """Return the pull of an image, which needs no fencing and so has no verb in guard.sh."""
    return Operation(("pull", name), (f"# pull {image}, unless the host has it",))
