"""The containerd operations over real SSH, with this machine's containerd 1.x and a real 2.x."""

import hashlib
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import anyio
import pytest

from lab.archive import layer, runtime_files
from lab.kubeadm.releases import CRICTL
from lab.machines.host import containerd_version
from lab.versions import CONTAINERD as NEW
from pawl.core.adapters.artifacts.catalog import RELEASED_WITH, Platform
from pawl.core.adapters.hosts import Connections, HostReader, Inventory, SshHosts, Units
from pawl.core.adapters.hosts.runtimes import containerd
from pawl.core.adapters.kube.pod_copy import COMMAND
from pawl.core.model.errors import Fenced, StepFailed
from pawl.core.model.facts.cluster import Host
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.hosts import HostRelease, StagedFile
from support.binaries import binaries
from support.sshd import SSHD, sshd

pytestmark = pytest.mark.full

NAMES = RELEASED_WITH["containerd"]
HOST = HostConfig(name="h1", address="127.0.0.1", roles=("worker",))
CRI = 'plugins."io.containerd.grpc.v1.cri"'
PAUSE = "registry.example/pause:1"
PASSWORD = "s3cr3t-of-the-registry"
MIRROR = f'[{CRI}.registry.mirrors."docker.io"]\nendpoint = ["https://mirror.example"]\n'
LOGIN = f'[{CRI}.registry.configs."r.example".auth]\nusername = "me"\npassword = "{PASSWORD}"\n'
CERTS = f'[{CRI}.registry]\nconfig_path = "/etc/containerd/hosts.d"\n'
RUNC_V1 = f'[{CRI}.containerd.runtimes.runc]\nruntime_type = "io.containerd.runc.v1"\n'
SYSTEMD = (
    f'[{CRI}.containerd.runtimes.runc]\nruntime_type = "io.containerd.runc.v2"\n'
    f"[{CRI}.containerd.runtimes.runc.options]\nSystemdCgroup = true\n"
)
CUSTOM = (
    f'[{CRI}]\nsandbox_image = "r.example/pause:1"\nstream_server_port = "10010"\n'
    f'disable_hugetlb_controller = false\n[{CRI}.cni]\nbin_dir = "/usr/lib/cni"\n'
)
SNAPSHOTTER = f'[{CRI}.containerd]\nsnapshotter = "native"\n'
TLS = f'[{CRI}.registry.configs."r.example".tls]\nca_file = "/etc/r.crt"\n'


class Node:
    """A host whose containerd.service starts `bin/containerd --config config.toml` in `base`."""

    def __init__(self, server: SshConfig, base: Path, new: Path) -> None:
        self.server, self.base, self.new = server, base, new
        self.layout = LayoutConfig(root=f"{base}/opt", epoch_file=f"{base}/var/epoch")
        self.binary, self.config = base / "bin/containerd", base / "config.toml"
        self.binary.parent.mkdir()
        for name in NAMES:
            shutil.copy(f"/usr/bin/{name}", self.binary.parent)
        self.set_unit("inactive")

    def set_unit(self, state: str, pid: int = 0, second: int = 7) -> None:
        (Path(self.server.key).parent / "sshd-bin/units").write_text(
            f"Id=containerd.service\nLoadState=loaded\nActiveState={state}\nMainPID={pid}\n"
            f"NRestarts=0\nStateChangeTimestamp=Thu 1970-01-01 00:00:0{second} UTC\n"
            f"ExecStart={{ path={self.binary} ; argv[]={self.binary} --config {self.config} ; }}\n"
        )

    @asynccontextmanager
    async def _connect(self) -> AsyncIterator[SshHosts]:
        connections = Connections(self.server, Inventory([HOST]))
        try:
            yield SshHosts(connections, self.layout, TimeoutConfig())
        finally:
            await connections.aclose()

    def run[T](self, operation: Callable[[SshHosts], Awaitable[T]]) -> T:
        async def connected() -> T:
            async with self._connect() as hosts:
                return await operation(hosts)

        return anyio.run(connected)

    def units(self, hosts: SshHosts) -> Units:
        return Units(hosts, self.layout, TimeoutConfig())

    def read(self, known: Host | None = None) -> Host:
        return self.run(
            lambda h: HostReader(h.connections, self.layout, "/x", 60).read(HOST, known)
        )

    def errors(self, config: str) -> str:
        """Return the errors that containerd 2.x reports for a configuration."""
        self.config.write_text(config)
        binary = str(self.new / "containerd")
        return " ".join(
            self.run(
                lambda h: containerd.configuration_errors(h, "h1", binary, NEW, replaces_files=True)
            )
        )

    def install_new(self) -> None:
        files = {name: checksum(self.new / name) for name in NAMES}
        staged = [StagedFile(name=n, path=self.new / n, sha256=s) for n, s in files.items()]
        release = HostRelease(component="containerd", version=NEW, files=files)
        self.run(lambda h: self.units(h).stage("h1", "containerd", NEW, staged, 5))
        self.run(lambda h: self.units(h).switch("h1", release, 5))

    def ctr(self, *words: str) -> subprocess.CompletedProcess[str]:
        argv = [f"{self.base}/bin/ctr", "--address", f"{self.base}/sock", "-n", "k8s.io", *words]
        return subprocess.run(argv, capture_output=True, text=True, check=False, timeout=120)

    @contextmanager
    def daemon(self, more: str = "") -> Iterator[None]:
        """Run the installed containerd, with all of its state in the node's directory."""
        self.config.write_text(
            f'version = 2\nroot = "{self.base}/root"\nstate = "{self.base}/state"\n'
            'disabled_plugins = ["io.containerd.internal.v1.opt"]\n'
            f'[grpc]\naddress = "{self.base}/sock"\n'
            '[plugins."io.containerd.nri.v1.nri"]\ndisable = true\n'
            f'[{CRI}.containerd]\nsnapshotter = "native"\n'
            f'[{CRI}.cni]\nconf_dir = "{self.base}/cni"\nbin_dir = "{self.base}/plugins"\n{more}'
        )
        argv = [self.binary, "--config", self.config]
        path = {"PATH": f"{self.binary.parent}:/usr/sbin:/usr/bin"}
        with subprocess.Popen(argv, stderr=subprocess.DEVNULL, env=path) as process:
            self.set_unit("active", process.pid)
            try:
                yield
            finally:
                process.terminate()


def checksum(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    if not (Path(SSHD).exists() and Path("/usr/bin/containerd").exists()) or os.geteuid() != 0:
        pytest.skip("needs sshd, containerd and root")
    if not containerd_version().startswith("1."):
        pytest.skip("needs containerd 1.x in /usr/bin")
    with sshd(tmp_path_factory.mktemp("sshd")) as config:
        yield config


@pytest.fixture(scope="module")
def new_binaries(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return binaries("containerd", NEW, tmp_path_factory.mktemp("containerd"))


@pytest.fixture
def node(server: SshConfig, new_binaries: Path) -> Iterator[Node]:
    with tempfile.TemporaryDirectory() as base:  # short, because it contains sockets
        yield Node(server, Path(base), new_binaries)


@pytest.fixture
def old_node(server: SshConfig) -> Iterator[Node]:
    """A host that keeps the installed containerd."""
    with tempfile.TemporaryDirectory() as base:
        yield Node(server, Path(base), Path("/usr/bin"))


@pytest.mark.parametrize(
    "config",
    [
        "",
        f"version = 2\n{CERTS}",
        f"version = 2\n{MIRROR}{LOGIN}",
        f"version = 2\n{SYSTEMD}",
        f"version = 2\n{CUSTOM}{SNAPSHOTTER}{SYSTEMD}",
        'version = 2\n[plugins."io.containerd.monitor.v1.cgroups"]\nno_prometheus = true\n',
        'root = "/data"\ndisabled_plugins = ["zfs"]\n',
    ],
    ids=[
        "empty",
        "hosts.toml",
        "mirrors and passwords",
        "cgroup driver",
        "moved settings",
        "renamed plugin",
        "v1 without CRI settings",
    ],
)
def test_configuration_that_works_in_both_versions_is_accepted(node: Node, config: str) -> None:
    assert node.errors(config) == ""


def test_default_configuration_of_the_old_version_is_accepted(node: Node) -> None:
    """The Kubernetes documentation recommends this file, so most kubeadm hosts have it."""
    default = subprocess.check_output([node.binary, "config", "default"], text=True)
    assert node.errors(default.replace("SystemdCgroup = false", "SystemdCgroup = true")) == ""


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ("version = 2\n[grpc\n", "config dump` failed"),
        ('version = 2\ndisabled_plugins = ["cri"]\n', "config dump` failed"),
        (f"version = 2\n{LOGIN}{TLS}", "ignore registry.configs.r.example.tls.ca_file"),
        (f"version = 2\n{CERTS}{MIRROR}", "both registry.mirrors and registry.config_path"),
        (
            f"version = 2\n{RUNC_V1}",
            "removed io.containerd.runc.v1",
        ),
        # containerd 2.1 starts with a version 1 file, but does not convert its CRI settings.
        (MIRROR.replace(CRI, "plugins.cri"), "ignore registry.mirrors.docker.io.endpoint"),
        (SYSTEMD.replace(CRI, "plugins.cri"), "runc.options.SystemdCgroup"),
    ],
    ids=["syntax", "plugin name", "TLS", "conflict", "removed runtime", "v1 mirror", "v1 cgroups"],
)
def test_configuration_that_would_break_is_rejected(node: Node, config: str, expected: str) -> None:
    errors = node.errors(config)
    assert expected in errors
    assert PASSWORD not in errors


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        (
            CUSTOM.replace(CRI, "plugins.cri"),
            "disable_hugetlb_controller, sandbox_image, cni.bin_dir.",
        ),
        (f"version = 2\n{SNAPSHOTTER}", "ignore containerd.snapshotter."),
        ('version = 2\nplugin_dir = "/plugins"\n', "ignore plugin_dir."),
        (f"version = 2\n{SYSTEMD}{RUNC_V1.replace('runc]', 'old]')}", "runtimes.old.runtime_type"),
    ],
    ids=["not converted", "no runtimes table", "outside the CRI", "second runtime"],
)
def test_every_lost_setting_is_named(node: Node, config: str, expected: str) -> None:
    assert expected in node.errors(config)


def test_rollback_is_not_refused_for_a_setting_that_only_the_new_version_has(node: Node) -> None:
    node.install_new()
    node.config.write_text(f'version = 2\n[{CRI}]\ncdi_spec_dirs = ["/cdi"]\n')
    old = ("/usr/bin/containerd", containerd_version())
    assert not node.run(
        lambda h: containerd.configuration_errors(h, "h1", *old, replaces_files=True)
    )


def test_imported_files_are_validated_too(node: Node) -> None:
    (node.base / "more.toml").write_text(f"version = 2\n{TLS}")
    assert "tls.ca_file" in node.errors(f'version = 2\nimports = ["{node.base}/more.toml"]\n')


def test_all_binaries_are_replaced_and_can_be_restored(node: Node) -> None:
    version = containerd_version()
    old = node.run(lambda h: node.units(h).checksums("h1", "containerd", version))
    assert old == {name: checksum(Path("/usr/bin", name)) for name in NAMES}

    node.install_new()
    assert all(checksum(node.binary.parent / n) == checksum(node.new / n) for n in NAMES)
    installed = node.read().component("containerd")
    assert (installed.selected_version, installed.staged[version]) == (NEW, old)

    release = HostRelease(component="containerd", version=version, files=old)
    node.run(lambda h: node.units(h).switch("h1", release, 5))
    assert {name: checksum(node.binary.parent / name) for name in NAMES} == old


def test_polls_follow_the_version_through_a_replacement(node: Node) -> None:
    def versions(host: Host) -> tuple[str, str]:
        installed = host.component("containerd")
        return installed.running_version, installed.selected_version

    old = containerd_version()
    with node.daemon():
        first = node.read()
        assert versions(first) == versions(node.read(first)) == (old, old)
        node.install_new()
        assert versions(node.read(first)) == ("", NEW)
    with node.daemon():
        pid = node.run(lambda h: h.query("h1", ["systemctl", "show", "-p", "MainPID", "--", "x"]))
        node.set_unit("active", int(pid.partition("=")[2]), second=9)
        assert versions(node.read(first)) == (NEW, NEW)


@pytest.mark.parametrize("upgraded", [False, True])
def test_start_fails_if_only_the_cri_plugin_does_not_load(node: Node, upgraded: bool) -> None:
    if upgraded:
        node.install_new()
    with node.daemon(MIRROR):
        node.run(lambda h: node.units(h).start("h1", "containerd", 5))
    with node.daemon(CERTS + MIRROR):
        with pytest.raises(StepFailed, match="CRI plugin"):
            node.run(lambda h: node.units(h).start("h1", "containerd", 5))
        assert node.ctr("version").returncode == 0


@pytest.mark.parametrize("upgraded", [False, True])
def test_containers_get_their_stop_signal_and_no_task_remains(node: Node, upgraded: bool) -> None:
    if upgraded:
        node.install_new()
    rootfs = node.base / "rootfs"
    rootfs.mkdir()
    for name in ("bin", "lib", "lib64"):
        (rootfs / name).symlink_to(f"usr/{name}")
    options = (
        "-d",
        "--null-io",
        "--mount=type=bind,src=/usr,dst=/usr,options=rbind:ro",
        "--rootfs",
    )
    script = "trap 'touch /terminated; exit' TERM; touch /started; sleep 600 & wait"
    with node.daemon():
        node.run(lambda h: containerd.require_cri(h, "h1"))
        for kind, command in (("container", script), ("sandbox", "sleep 600")):
            label, name = (
                f"--label=io.cri-containerd.kind={kind}",
                f"{node.base.name}-{kind}".replace("_", "x"),
            )
            started = node.ctr("run", label, *options, str(rootfs), name, "/bin/sh", "-c", command)
            assert started.returncode == 0, started.stderr
        deadline = time.monotonic() + 60
        while not (rootfs / "started").exists() and time.monotonic() < deadline:
            time.sleep(0.1)
        node.run(lambda h: h.claim("h1", 5))
        with pytest.raises(Fenced):
            node.run(lambda h: containerd.stop_containers(h, "h1", 4))
        assert len(node.ctr("tasks", "ls", "-q").stdout.split()) == 2
        node.run(lambda h: containerd.stop_containers(h, "h1", 5))
        assert node.ctr("tasks", "ls", "-q").stdout == ""
    assert (rootfs / "terminated").exists()


CNI_PLUGIN = """#!/bin/sh
[ "$CNI_COMMAND" != DEL ] || [ "${0##*/}" = loopback ] || {
    cat >BASE/deleted
    BASE/bin/ctr -a BASE/sock -n k8s.io tasks ls >BASE/tasks
}
echo '{"cniVersion": "0.3.1", "interfaces": [{"name": "eth0", "sandbox": "x"}],
    "ips": [{"version": "4", "address": "192.0.2.2/24", "interface": 0}]}'
"""
"""Records the request that deletes a pod's network, and the tasks that run at that time."""


def install_pod_network(node: Node) -> None:
    plugin = {"type": "recorder", "capabilities": {"portMappings": True}}
    network = {"cniVersion": "0.3.1", "name": "test", "plugins": [plugin]}
    for directory in ("cni", "plugins"):
        (node.base / directory).mkdir()
    (node.base / "cni/test.conflist").write_text(json.dumps(network))
    for name in ("loopback", "recorder"):
        (node.base / "plugins" / name).write_text(CNI_PLUGIN.replace("BASE", str(node.base)))
        (node.base / "plugins" / name).chmod(0o755)


def import_pause_image(node: Node) -> None:
    files = {str(file): file.read_bytes() for file in runtime_files(Path("/usr/bin/sleep"))}
    content = layer(files)
    configuration = {
        "architecture": Platform.here().arch,
        "os": "linux",
        "config": {"Entrypoint": ["/usr/bin/sleep", "600"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(content).hexdigest()}"]},
    }
    manifest = [{"Config": "config", "RepoTags": [PAUSE], "Layers": ["layer"]}]
    archive = {
        "manifest.json": json.dumps(manifest).encode(),
        "config": json.dumps(configuration).encode(),
        "layer": content,
    }
    (node.base / "pause.tar").write_bytes(layer(archive))
    imported = node.ctr("images", "import", "--snapshotter=native", f"{node.base}/pause.tar")
    assert imported.returncode == 0, imported.stderr


@pytest.mark.parametrize("has_crictl", [False, True])
def test_host_ports_are_released_while_the_network_agent_runs(
    old_node: Node, has_crictl: bool
) -> None:
    node = old_node
    binary = binaries("crictl", CRICTL, node.base / ("bin" if has_crictl else "tools")) / "crictl"

    def crictl(*words: str | Path) -> subprocess.CompletedProcess[str]:
        argv = [binary, "--runtime-endpoint", f"unix://{node.base}/sock", "--timeout=60s", *words]
        return subprocess.run(argv, capture_output=True, text=True, check=False, timeout=120)

    def run_pod(name: str, uid: str, **fields: object) -> str:
        metadata = {"name": name, "namespace": "edge", "uid": uid}
        pod = {"metadata": metadata, "labels": {"io.kubernetes.pod.uid": uid}, **fields}
        (node.base / name).write_text(json.dumps(pod))
        started = crictl("runp", node.base / name)
        assert started.returncode == 0, started.stderr
        return started.stdout.strip()

    install_pod_network(node)
    with node.daemon(f'[{CRI}]\nsandbox_image = "{PAUSE}"\nrestrict_oom_score_adj = true\n'):
        node.run(lambda h: containerd.require_cri(h, "h1"))
        import_pause_image(node)
        try:
            host_network = {"security_context": {"namespace_options": {"network": 2}}}
            agent = run_pod("agent", "a", linux=host_network)
            ports = [{"container_port": 443, "host_port": 8443}]
            gateway = run_pod("gateway", "b", port_mappings=ports)

            # The check of a last Ready pod relies on this error naming the command.
            copy = {"metadata": {"name": "copy"}, "image": {"image": PAUSE}, "command": [COMMAND]}
            (node.base / "copy").write_text(json.dumps(copy))
            container = crictl("create", gateway, node.base / "copy", node.base / "gateway")
            assert crictl("start", container.stdout.strip()).returncode != 0
            status = json.loads(crictl("inspect", container.stdout.strip()).stdout)["status"]
            assert (status["reason"], COMMAND in status["message"]) == ("StartError", True)
        finally:
            node.run(lambda h: containerd.stop_containers(h, "h1", 5))
        assert node.ctr("containers", "ls", "-q").stdout == ""
    assert "8443" in (node.base / "deleted").read_text()
    assert agent in (node.base / "tasks").read_text()
