"""Create, repair, inspect and delete a lab cluster.

Every stage of `up` is idempotent, so running it again after an interruption resumes the setup.
`down` does not rely on saved state: it finds processes through cgroups, and network resources
through namespace names and the bridge's alias.
"""

import secrets
import shutil
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import msgspec

from lab import archive, config, logs, monitoring, roles, workloads
from lab.immutable import account, cloud_controller
from lab.kubeadm import image as node_image
from lab.kubeadm import kubespray, mirror, node
from lab.kubeadm.releases import plan_options
from lab.machines import cgroups, cloudinit, fixed_disks, host, image, network, vm_image
from lab.machines.addressing import MAX_LABS, capacity
from lab.machines.host_changes import HostChanges
from lab.machines.machine import LabMachine, forget, new_identity
from lab.machines.vm import VirtualMachine
from lab.pki import Pki, ssh_key
from lab.probe import APPLY, VM_READY_TIMEOUT, NotReady, Prober, wait
from lab.progress import LogLine, Progress
from lab.roles import bare
from lab.spec import LabRole, LabSpec, MachineSpec, check_name
from lab.store import LabDir, default_root, labs, write
from pawl.core.adapters.files import flock
from pawl.core.model.errors import Refused
from pawl.core.model.plural import counted
from pawl.core.model.version import Minor
from pawl.core.ports.artifacts import Artifact

Fetch = Callable[[str, str], Artifact]
"""A function that returns the verified binaries for a product and a version."""


class MachineStatus(msgspec.Struct, frozen=True, kw_only=True):
    """One line of `tools/lab status`."""

    name: str
    role: str
    address: str
    running: bool
    serving: bool
    versions: dict[str, str]
    identity: str
    pool: str


class Lab:
    """A local test cluster. All methods block, so call them in a thread from async code."""

    def __init__(
        self,
        name: str,
        *,
        fetch: Fetch,
        cache: Path,
        root: Path | None = None,
        log: LogLine = lambda _: None,
    ) -> None:
        self.name = check_name("lab", name)
        self.dir = LabDir(root or default_root(), name)
        self.pki = Pki(self.dir.pki)
        self._fetch, self._cache, self._log = fetch, cache, log
        self._layers: dict[tuple[object, ...], Path] = {}
        self._layers_lock = threading.RLock()

    # -- inspection

    @property
    def spec(self) -> LabSpec:
        return self.dir.read()

    def machine(self, name: str) -> LabMachine:
        directory = self.dir.machine(name)
        if not directory.spec_file.exists():
            self.dir.read()  # raises Refused if the lab does not exist
            known = ", ".join(m.name for m in self.dir.machines()) or "none"
            raise Refused([f"lab {self.name} has no machine {name!r} (machines: {known})"])
        if name in self.spec.vms:
            return VirtualMachine(self.spec, directory, self._cache)
        return LabMachine(self.spec, directory)

    def status(self) -> list[MachineStatus]:
        """Return the status of every machine, probing them in parallel."""
        lab, prober = self.spec, Prober(self.spec, self.pki)

        def machine_status(m: MachineSpec) -> MachineStatus:
            running = self.machine(m.name).running()
            return MachineStatus(
                name=m.name,
                role=m.role,
                address=str(lab.network.address(m.role, m.slot)),
                running=running,
                serving=running and prober.serves(m),
                versions=m.components,
                identity=m.identity,
                pool=m.pool,
            )

        try:
            return _in_parallel(machine_status, self.dir.machines())
        finally:
            prober.close()

    def save_logs(self) -> Path:
        """Copy the machines' logs to a directory that outlives the lab, and return it."""
        directory = self._cache / "logs" / self.name
        logs.save(self.dir, directory)
        return directory

    @contextmanager
    def _explaining_timeouts(self) -> Iterator[None]:
        """If a wait fails, save the logs and print the errors of the affected machines."""
        try:
            yield
        except NotReady as error:
            directory = self.save_logs()
            for path in sorted(directory.glob(f"{error.machine or '*'}.log")):
                if errors := logs.last_errors(path.read_text()):
                    self._log("\n  ".join((f"The last errors on {path.stem}:", *errors)))
            self._log(f"The logs of all machines were saved in {directory}.")
            raise

    # -- creation

    def up(self, requested: LabSpec | None = None) -> LabSpec:
        """Create a new lab from `requested`, or repair an existing lab according to its
        lab.json."""
        with self._explaining_timeouts():
            return self._up(requested)

    def build_images(self, requested: LabSpec) -> None:
        """Build the machine images of a lab in advance, without creating the lab."""
        for m in requested.initial_machines():
            self._layer(requested, m)
        if requested.cloud_controller:
            cloud_controller.ensure()

    def _up(self, requested: LabSpec | None) -> LabSpec:
        known = self.dir.read() if self.dir.exists() else requested
        host.check(
            monitoring=known is not None and known.scrape > 0,
            cri_o=known is not None and known.cri_o > 0,
            vms=known is not None and bool(known.vms),
        )
        with self.dir.locked(exclusive=True):
            HostChanges().apply()
            lab = self._load_or_create_spec(requested)
            self.dir.make_disks()
            progress = Progress(self._log)
            progress.enter("image", f"lab {lab.name}, Kubernetes {lab.versions['kubernetes']}")
            self._create_credentials(lab)
            self.build_images(lab)
            network.ensure_bridge(lab.name, lab.network)
            machines = self._ensure_machines(lab)
            if lab.layout == "immutable":  # the cloud process boots the other machines
                own = ("mirror", "load-balancer", *(["etcd"] if lab.kops else []))
                machines = [m for m in machines if m.role in own]
            progress.enter("boot", counted(len(machines), "machine"))
            _in_parallel(lambda m: self._boot(self.machine(m.name)), machines)
            _in_parallel(lambda m: self.machine(m.name).wait_ssh(), machines)
        if lab.cloudformation and not account.Account(self.dir).environment_file.exists():
            account.Account(self.dir).create()
        elif lab.layout != "bare":
            self._complete(lab, machines, progress)
        return lab

    def await_stack(self) -> None:
        """Complete a `cloudformation` lab whose stack exists. Unlike `up`, this shares the lab's
        lock with the instances that are booting."""
        with self._explaining_timeouts():
            self._complete(self.spec, [], Progress(self._log))

    def _complete(self, lab: LabSpec, machines: list[MachineSpec], progress: Progress) -> None:
        """Wait until the cluster and its workloads are ready."""
        is_immutable = lab.layout == "immutable"
        with self.dir.locked(exclusive=not is_immutable):
            if is_immutable:
                machines = self._launch_instances(lab)
            self._await_ready(lab, machines, progress)
            for name, version in mirror.late_artifacts(lab):
                progress.enter("mirror", f"{name} {version}")
                root = Path(f"/proc/{self.machine('mirror').leader()}/root")
                mirror.publish_etcd(root, self._fetch(name, version))
            if lab.layout == "kubeadm" and not (self.dir.path / "raised").exists():
                node.unpin_etcd(lab, self.pki)
            write(self.dir.path / "raised", "")
            if is_immutable and not (lab.kops or lab.cloudformation):
                module = account.Account(self.dir).module
                progress.note(f"lab {lab.name} is up; its Terraform directory is {module}")
            else:
                progress.note(f"lab {lab.name} is up; its configuration is {self.dir.config}")
            if lab.layout == "kubeadm" and lab.targets:
                options = " ".join(plan_options(lab))
                progress.note(f"to upgrade it: pawl plan --config {self.dir.config} {options}")

    def _launch_instances(self, lab: LabSpec) -> list[MachineSpec]:
        """Apply the Terraform module of a new lab, and return all machines once they run."""
        if not (self.dir.path / "raised").exists():
            account.Account(self.dir).create()
        expected = len(lab.initial_machines()) + lab.control_planes + lab.workers
        wait(
            "the machines of the EC2 instances",
            lambda: sum(self.machine(m.name).running() for m in self.dir.machines()) >= expected,
        )
        return self.dir.machines()

    def _load_or_create_spec(self, requested: LabSpec | None) -> LabSpec:
        if self.dir.exists():
            return self.dir.read()
        if requested is None:
            return self.dir.read()  # raises Refused with the names of existing labs
        with flock(self.dir.root / ".lock"):
            taken = {LabDir(self.dir.root, n).index() for n in labs(self.dir.root)}
            taken |= set(network.used_indexes())
            free = [i for i in range(MAX_LABS) if i not in taken]
            if not free:
                raise Refused(
                    [f"all {MAX_LABS} lab address ranges are in use; run `tools/lab down`"]
                )
            lab = msgspec.structs.replace(requested, index=free[0], token=secrets.token_hex(8))
            self.dir.save(lab)
            network.ensure_bridge(lab.name, lab.network)
        return lab

    def _create_credentials(self, lab: LabSpec) -> None:
        """Create the client certificates, kubeconfig and SSH key before the first machine boots."""
        admin = self.pki.pair("admin", "ca", "pawl-lab-admin", organization="system:masters")
        self.pki.pair("pawl-etcd-client", "etcd-ca", "pawl")
        self.pki.pair("pawl-metrics-client", "ca", "pawl")
        server = f"https://{lab.network.load_balancer}:6443"
        text = cloudinit.kubeconfig(server, self.pki.ca("ca"), admin, "pawl-lab-admin")
        write(self.dir.kubeconfig, text, 0o600)
        ssh_key(self.dir.ssh / "id_ed25519", "pawl-lab")

    def _ensure_machines(self, lab: LabSpec) -> list[MachineSpec]:
        """Return the lab's machines, creating missing ones if the lab has never been fully up."""
        if not (self.dir.path / "raised").exists():
            for spec in lab.initial_machines():
                directory = self.dir.machine(spec.name)
                if not directory.spec_file.exists():
                    if spec.has_etcd and lab.fixed_disks:
                        fixed_disks.mount(directory)
                    if spec.has_etcd:
                        LabMachine(lab, directory).attach_new_disk(spec.layout)
                    directory.save(msgspec.structs.replace(spec, identity=new_identity()))
        machines = self.dir.machines()
        self._publish(lab, machines)
        return machines

    def _publish(self, lab: LabSpec, machines: list[MachineSpec]) -> None:
        """Update known_hosts, pawl.yaml and the Prometheus targets to match the machines."""
        lines = []
        for m in machines:
            key = ssh_key(self.dir.ssh / "hosts" / m.name, m.name).decode().rsplit(" ", 1)[0]
            lines.append(f"{lab.network.address(m.role, m.slot)},{m.name} {key}\n")
        write(self.dir.ssh / "known_hosts", "".join(lines))
        monitoring.publish(lab, self.dir, machines)
        config.save(lab, self.dir, machines)

    def _layer(self, lab: LabSpec, m: MachineSpec) -> Path:
        """Return the machine's image."""
        if m.name in lab.vms:
            return vm_image.build(self._cache)
        return self._image(lab, m.role if m.role == "mirror" else m.layout, m.versions)

    def _image(self, lab: LabSpec, kind: str, versions: Mapping[str, str]) -> Path:
        """Return the image of a layout or mirror, verified once in this process."""
        key = (kind, lab.token, *sorted(versions.items()))
        with self._layers_lock:
            if key not in self._layers or not self._layers[key].exists():  # it may have been pruned
                self._cache.mkdir(parents=True, exist_ok=True)
                self._layers[key] = self._build_image(lab, kind, versions)
            return self._layers[key]

    def _build_image(self, lab: LabSpec, kind: str, versions: Mapping[str, str]) -> Path:
        images = archive.ensure(self._cache)
        if kind == "mirror":
            return mirror.build(self._cache, self._fetch, lab, images)
        if kind == "bare":
            return bare.build(self._cache, images)
        if kind == "kubespray":
            release, etcd = versions["kubernetes"], versions["etcd"]
            return kubespray.build(self._cache, self._fetch, release, etcd, images)
        if kind == "kubeadm":
            release, other = versions["kubernetes"], versions.get("cri-o")
            if release not in lab.releases:
                raise Refused(
                    [
                        f"the mirror of lab {self.name} has no packages of Kubernetes {release}. "
                        f"Create a lab with `tools/lab up --layout kubeadm --to {release}`."
                    ]
                )
            source = self._image(lab, "mirror", {})
            binaries = self._fetch("cri-o", other).files if other else ()
            return node_image.build(self._cache, source, release, images, binaries)
        artifacts = {name: self._fetch(name, version) for name, version in versions.items()}
        return image.build(self._cache, versions, artifacts, images)

    def _boot(self, machine: LabMachine) -> None:
        """Write the machine's first-boot configuration if that was not completed, and start it."""
        if machine.running():
            return
        spec = machine.dir.read()
        layer = self._layer(machine.lab, spec)
        written = machine.dir.path / "written"
        if not written.exists() or written.read_text() != spec.identity:
            machine.kill()
            machine.dir.wipe()
            seed = cloudinit.Seed(
                lab=machine.lab,
                machine=spec,
                machines=tuple(self.dir.machines()),
                pki=self.pki,
                ssh=self.dir.ssh,
            )
            machine.write(roles.render(seed))
            write(written, spec.identity)
        machine.boot(layer)

    def _await_ready(self, lab: LabSpec, machines: list[MachineSpec], progress: Progress) -> None:
        prober = Prober(lab, self.pki)
        try:
            etcd = [m for m in machines if m.has_etcd]
            progress.enter("etcd", counted(len(etcd), "member"))
            _await_slow_machines(prober, etcd)
            for m in etcd:
                wait(f"a healthy etcd on {m.name}", partial(prober.etcd_serves, m), machine=m.name)
                self._mark_bootstrapped(m)
            servers = [m for m in machines if m.role == "control-plane"]
            progress.enter("api servers", f"{len(servers)} behind one load balancer")
            for m in servers:
                wait(f"a ready API server on {m.name}", partial(prober.serves, m), machine=m.name)
            balancer = str(lab.network.load_balancer)
            wait("the API through the load balancer", lambda: prober.api_ready(balancer))
            self._apply(prober, balancer, workloads.access())
            if lab.scrape:
                self._apply(prober, balancer, monitoring.access())
            if lab.cloud_controller and not (self.dir.path / "raised").exists():
                self._install_cloud_controller(prober, balancer)
            nodes = [m for m in machines if m.has_kubelet]
            progress.enter("nodes", counted(len(nodes), "node"))
            if any(m.role == "worker" for m in nodes):
                self._await_nodes(prober, nodes, progress)
            if not lab.slow_host:  # a saturated CPU starves kube-proxy, which has no CPU request
                self._await_add_ons(prober, balancer)
            if lab.layout == "immutable":  # `pawl init --no-ssh` reads the API servers' flags there
                for m in (m for m in machines if m.role == "control-plane"):
                    exists = partial(_has_mirror_pod, prober, balancer, m.name)
                    wait(f"the API server's mirror pod on {m.name}", exists, interval=1)
            if lab.scrape:
                progress.enter("monitoring", monitoring.url(lab))
                self._await_scrapes(prober)
        finally:
            prober.close()

    def _install_cloud_controller(self, prober: Prober, balancer: str) -> None:
        cloud_controller.publish_images(Path(f"/proc/{self.machine('mirror').leader()}/root"))
        minor = str(Minor.parse(prober.lab.versions["kubernetes"]))
        items = cloud_controller.objects(prober.lab, account.Account(self.dir), minor)
        self._apply(prober, balancer, items)

    def _await_nodes(self, prober: Prober, nodes: list[MachineSpec], progress: Progress) -> None:
        balancer = str(prober.lab.network.load_balancer)
        self._await_account(prober, balancer)
        items = workloads.applications()
        self._apply(prober, balancer, items)
        _await_slow_machines(prober, nodes)
        for m in nodes:
            wait(f"node {m.name}", partial(_node_ready, prober, balancer, m.name), machine=m.name)
            wait(f"kube-proxy on {m.name}", partial(prober.serves, m), machine=m.name)
        progress.enter("workloads", "web, redis and its backend")
        for item in items:
            if item["kind"] in ("Deployment", "StatefulSet"):
                path = workloads.api_path(item)
                wait(
                    f"{item['metadata']['name']} with all its replicas",
                    lambda p=path: workloads.is_rolled_out(  # type: ignore[misc]
                        prober.request(balancer, "GET", p)
                    ),
                )

    @staticmethod
    def _await_add_ons(prober: Prober, balancer: str) -> None:
        """Wait until CoreDNS and kube-proxy are ready, if kubeadm installed them.

        They can become ready up to 30 seconds after their nodes, and `pawl plan` fails until they
        are.
        """
        apps = "/apis/apps/v1/namespaces/kube-system"

        def all_ready(kind: str) -> bool:
            items = prober.request(balancer, "GET", f"{apps}/{kind}")["items"]
            return all(map(workloads.is_rolled_out, items))

        wait("kube-proxy on every node", lambda: all_ready("daemonsets"))
        wait("CoreDNS with all its replicas", lambda: all_ready("deployments"))

    @staticmethod
    def _await_scrapes(prober: Prober) -> None:
        """Wait until Prometheus has scraped every target, which proves that its credentials
        work."""

        def all_read() -> bool:
            if missing := prober.unscraped_targets():
                raise NotReady("; ".join(missing))
            return True

        wait("Prometheus to scrape all targets", all_read, interval=0.5)

    def _mark_bootstrapped(self, spec: MachineSpec) -> None:
        """Configure an etcd member to join the existing cluster on future starts."""
        if spec.etcd_state == "existing":
            return
        machine = self.machine(spec.name)
        machine.dir.save(msgspec.structs.replace(spec, etcd_state="existing"))
        leader = machine.leader()
        if leader is not None:
            flags = Path(f"/proc/{leader}/root/etc/etcd/etcd.env")
            text = flags.read_text().replace("cluster-state=new", "cluster-state=existing")
            write(flags, text)

    def _apply(self, prober: Prober, address: str, items: Iterable[workloads.Object]) -> None:
        for item in items:
            path = workloads.api_path(item) + APPLY
            wait(
                f"{item['kind']} {item['metadata']['name']}",
                lambda p=path, i=item: bool(prober.request(address, "PATCH", p, i)),  # type: ignore[misc]
            )

    @staticmethod
    def _await_account(prober: Prober, address: str) -> None:
        path = f"/api/v1/namespaces/{workloads.NAMESPACE}/serviceaccounts/default"
        wait(
            "the controller-manager's first service account",
            lambda: bool(prober.request(address, "GET", path)),
        )

    # -- single machines

    def add(
        self,
        name: str,
        role: LabRole,
        *,
        slot: int | None = None,
        pool: str = "default",
        versions: Mapping[str, str] | None = None,
        flags: Mapping[str, tuple[str, ...]] | None = None,
    ) -> LabMachine:
        """Create a machine unless it exists, and return it once its SSH server responds."""
        check_name("machine", name)
        if role == "monitoring":
            raise Refused(
                ["monitoring can only be added to a new lab: `tools/lab up --monitoring`"]
            )
        if role == "mirror":
            raise Refused(
                ["a mirror can only be added to a new lab: `tools/lab up --layout kubeadm`"]
            )
        with self.dir.locked(exclusive=False):
            lab = self.spec
            directory = self.dir.machine(name)
            with flock(self.dir.path / ".slots"):
                if not directory.spec_file.exists():
                    taken = {m.slot for m in self.dir.machines() if m.role == role}
                    free = [
                        s for s in range(capacity(role)) if s not in taken and slot in (None, s)
                    ]
                    if not free:
                        raise Refused([f"lab {self.name} has no address left for role {role}"])
                    spec = msgspec.structs.replace(
                        lab.machine(name, role, free[0], pool=pool, versions=versions),
                        flags=dict(flags or {}),
                        identity=new_identity(),
                    )
                    if spec.has_etcd:
                        LabMachine(lab, directory).attach_new_disk(spec.layout)
                    directory.save(spec)
                self._publish(lab, self.dir.machines())  # an earlier attempt may have been killed
            machine = self.machine(name)
            with flock(directory.path / ".lock"):
                self._boot(machine)
            with self._explaining_timeouts():
                machine.wait_ssh()
        return machine

    def replace(
        self,
        name: str,
        *,
        versions: Mapping[str, str] | None = None,
        flags: Mapping[str, tuple[str, ...]] | None = None,
        blank_disk: bool = False,
    ) -> LabMachine:
        """Recreate a machine with the same name, address and data disks.

        With `blank_disk`, the data disk is also erased, to simulate a volume that was not
        reattached. etcd then refuses to start.
        """
        with self.dir.locked(exclusive=False):
            machine = self.machine(name)
            with flock(machine.dir.path / ".lock"):
                old = machine.dir.read()
                new = msgspec.structs.replace(
                    old,
                    versions={**old.versions, **(versions or {})},
                    flags=dict(old.flags if flags is None else flags),
                    identity=new_identity(),
                )
                # Build the image first, so that a missing artifact does not destroy the machine.
                self._layer(machine.lab, new)
                machine.shutdown()
                machine.dir.save(new)
                if blank_disk:
                    shutil.rmtree(machine.dir.disks, ignore_errors=True)
                self._boot(machine)
            with self._explaining_timeouts():
                machine.wait_ssh()
        return machine

    def remove(self, name: str) -> None:
        """Delete a machine with its disks and address. Do nothing if it does not exist."""
        with self.dir.locked(exclusive=False):
            directory = self.dir.machine(name)
            if directory.spec_file.exists():
                with flock(directory.path / ".lock"):
                    self.machine(name).shutdown()
                    network.remove_interface(self.name, name)
                    directory.spec_file.unlink()
            shutil.rmtree(directory.disks, ignore_errors=True)
            shutil.rmtree(directory.path, ignore_errors=True)
            with flock(self.dir.path / ".slots"):
                self._publish(self.spec, self.dir.machines())

    def power_off(self, name: str, *, gracefully: bool = False) -> None:
        """Power off a machine immediately, or shut it down cleanly if `gracefully` is set."""
        with self.dir.locked(exclusive=False):
            machine = self.machine(name)
            with flock(machine.dir.path / ".lock"):
                if gracefully:
                    machine.shutdown()
                else:
                    machine.kill()

    def power_on(self, name: str) -> None:
        with self.dir.locked(exclusive=False):
            machine = self.machine(name)
            with flock(machine.dir.path / ".lock"):
                self._boot(machine)
            with self._explaining_timeouts():
                machine.wait_ssh()

    def reboot(self, name: str) -> None:
        """Power-cycle a machine, like `reboot -f` on a VM."""
        self.power_off(name)
        self.power_on(name)

    # -- deletion

    def down(self) -> list[str]:
        """Stop the lab's processes and delete its network and files, even if it is incomplete.

        Deleting the last lab also reverts the host's kernel settings. Returns a description of
        each kernel change that could not be reverted.
        """
        cgroups.kill(self.name, account.CGROUP)  # it holds the lock while it boots a machine
        with self.dir.locked(exclusive=True):
            cgroups.kill(self.name)
            cgroups.remove(self.name)
            for name in network.netns_of(self.name):
                machine = name.rsplit(".", 1)[1]
                network.remove_interface(self.name, machine)
                forget(self.name, machine)
            network.remove_bridges(self.name)
            fixed_disks.unmount_all(self.dir)
            self.dir.remove()
        return [] if network.used_indexes() else HostChanges().revert()


def _await_slow_machines(prober: Prober, machines: list[MachineSpec]) -> None:
    for m in machines:
        if m.name in prober.lab.vms or prober.lab.slow_host:
            wait(
                f"kubeadm on {m.name}",
                partial(prober.serves, m),
                VM_READY_TIMEOUT,
                2,
                machine=m.name,
            )


def _node_ready(prober: Prober, address: str, name: str) -> bool:
    node = prober.request(address, "GET", f"/api/v1/nodes/{name}")
    conditions = node.get("status", {}).get("conditions", [])
    return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)


def _has_mirror_pod(prober: Prober, address: str, node: str) -> bool:
    path = f"/api/v1/namespaces/kube-system/pods/kube-apiserver-{node}"
    return bool(prober.request(address, "GET", path))


def _in_parallel[T](action: Callable[[MachineSpec], T], machines: list[MachineSpec]) -> list[T]:
    """Run the action on all machines in parallel; raise the first error after all have ended."""
    with ThreadPoolExecutor(max_workers=max(1, len(machines))) as pool:
        return list(pool.map(action, machines))
