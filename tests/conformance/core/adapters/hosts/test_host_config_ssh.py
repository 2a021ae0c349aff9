"""Reading a host's flags, configuration files and processes over a real sshd, without secrets."""

import os
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from pawl.core.adapters.hosts import Connections, Inventory
from pawl.core.adapters.hosts.inuse import UseReader
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.ports.inuse import HostConfigSnapshot
from support.sshd import SSHD, Systemd, sshd

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
]
H1 = HostConfig(name="h1", address="127.0.0.1", roles=("control-plane",))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    with sshd(tmp_path_factory.mktemp("sshd"), user="ops") as config:
        yield config


@pytest.fixture
async def connections(server: SshConfig) -> AsyncIterator[Connections]:
    created = Connections(server, Inventory([H1]))
    yield created
    await created.aclose()


@pytest.fixture(autouse=True)
def units(server: SshConfig, tmp_path: Path) -> None:
    for component in ("kubelet", "kube-proxy", "kube-apiserver"):
        Systemd(server).define(component, tmp_path / f"{component}.env")


def layout(base: Path) -> LayoutConfig:
    return LayoutConfig(
        root=f"{base}/opt",
        epoch_file=f"{base}/epoch",
    )


async def read(connections: Connections, base: Path) -> HostConfigSnapshot:
    (snapshot,) = await UseReader(connections, layout(base), 20.0).read([H1])
    return snapshot


async def test_files_referenced_by_flags_are_read(connections: Connections, tmp_path: Path) -> None:
    (tmp_path / "kubelet.env").write_text(
        f"# ours\nFLAGS=--config={tmp_path}/kubelet.json --config-dir={tmp_path}/drop "
        f"--kubeconfig={tmp_path}/kubeconfig --bootstrap-kubeconfig={tmp_path}/none\n"
    )
    (tmp_path / "kubelet.json").write_text(
        '{\n"apiVersion": "kubelet.config.k8s.io/v1beta1",\n"kind": "KubeletConfiguration",\n'
        '"featureGates": {\n"A": true}}'
    )
    (tmp_path / "drop").mkdir()
    (tmp_path / "drop/10.conf").write_text("featureGates: {B: false}\n")
    (tmp_path / "drop/readme.txt").write_text("not read\n")
    (tmp_path / "kubeconfig").write_text(
        "apiVersion: v1\nkind: Config\nusers:\n- user:\n    token: s3cret\n    exec:\n"
        "      apiVersion: client.authentication.k8s.io/v1beta1\n"
    )
    (tmp_path / "kube-apiserver.env").write_text(
        f"FLAGS=--encryption-provider-config={tmp_path}/encryption.yaml "
        f"--audit-policy-file={tmp_path}/gone.yaml "
        f"--admission-control-config-file={tmp_path}/admission.yaml\n"
    )
    (tmp_path / "encryption.yaml").write_text(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n"
        "- resources: [secrets]\n  providers:\n  - secretbox:\n      keys:\n"
        "      - name: k\n        secret: c2VjcmV0\n  - identity: {}\n"
    )
    (tmp_path / "admission.yaml").write_text(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins:\n"
        "- name: ImagePolicyWebhook\n  path: policy.yaml\n"
    )
    (tmp_path / "policy.yaml").write_text("imagePolicy:\n  kubeConfigFile: /x\n: broken\n\t")

    snapshot = await read(connections, tmp_path)
    use = snapshot.use
    base = str(tmp_path)
    flag = next(f for f in use.flags if f.name == "config-dir")
    assert (flag.path, flag.line) == (f"{base}/kubelet.env", 2)
    ours = {d.path.removeprefix(base): d for d in use.documents if d.path.startswith(base)}
    assert set(ours) == {
        "/kubelet.json",
        "/drop/10.conf",
        "/kubeconfig",
        "/encryption.yaml",
        "/admission.yaml",
    }
    gate = ours["/kubelet.json"].setting("featureGates.A")
    assert gate is not None
    assert (gate.value, gate.line) == ("True", 5) or (gate.value, gate.line) == ("true", 5)
    assert [s.key for s in ours["/drop/10.conf"].settings] == ["featureGates.B"]
    assert [(s.value, s.line) for s in ours["/encryption.yaml"].settings] == [
        ("secretbox", 6),
        ("identity", 10),
    ]
    assert [s.value for s in ours["/kubeconfig"].settings] == [
        "client.authentication.k8s.io/v1beta1"
    ]
    observed = repr(snapshot)
    assert "s3cret" not in observed
    assert "c2VjcmV0" not in observed
    unread = {u.source.removeprefix(base): u.why for u in use.unread}
    assert unread["/gone.yaml (audit policy of kube-apiserver)"] == "it does not exist"
    assert "line" in unread["/policy.yaml"]
    assert not any("none" in source for source in unread)
    assert f"{base}/kubelet.json" in snapshot.contents
    assert f"{base}/encryption.yaml" not in snapshot.contents
    assert use.selinux in ("disabled", "permissive", "enforcing")


async def test_flags_are_read_only_from_the_main_process_of_the_unit(
    connections: Connections, server: SshConfig, tmp_path: Path
) -> None:
    """A process name proves nothing, because any pod can name its process kube-scheduler."""
    (tmp_path / "theirs.yaml").write_text("a: 1\n")
    command = 'exec -a /opt/x/kube-scheduler bash -c "sleep 60; true"'
    ours, theirs = (
        subprocess.Popen(
            ["bash", "-c", f"{command} {flag}"],
            env={"KUBE_TEST": "1", "KUBE_TOKEN": "s3cret", "PATH": os.environ["PATH"]},
        )
        for flag in ("--profiling=false", f"--config={tmp_path}/theirs.yaml")
    )
    Systemd(server).runs(ours.pid)
    try:
        snapshot = await read(connections, tmp_path)
    finally:
        Systemd(server).set_state("running")
        for each in (ours, theirs):
            each.kill()
            each.wait()
    observed = {f.flag: f.path for f in snapshot.use.flags}
    assert observed["--profiling=false"] == f"process {ours.pid}"
    assert {v.name: v.value for v in snapshot.use.variables} == {"KUBE_TEST": "1"}
    assert "theirs.yaml" not in repr(snapshot)


async def test_environment_files_are_read_from_older_systemd_versions(
    connections: Connections, server: SshConfig, tmp_path: Path
) -> None:
    """`systemctl show` prints EnvironmentFile before version 239 and EnvironmentFiles since."""
    (tmp_path / "its.service").write_text("[Service]\nExecStart=/usr/bin/kube-scheduler $MORE\n")
    (tmp_path / "its.env").write_text("MORE=--profiling=false\n")
    (Path(server.key).parent / "sshd-bin/units").write_text(
        f"LoadState=loaded\nFragmentPath={tmp_path}/its.service\n"
        f"EnvironmentFile={tmp_path}/its.env (ignore_errors=yes)\n"
    )
    try:
        snapshot = await read(connections, tmp_path)
    finally:
        Systemd(server).set_state("running")
    assert f"{tmp_path}/its.env" in {f.path for f in snapshot.use.flags}


async def test_static_pods_in_a_custom_directory_and_their_files_are_read(
    connections: Connections, tmp_path: Path
) -> None:
    """Paths in flags are container paths, so they are resolved through the volume mounts."""
    (tmp_path / "kubelet.env").write_text(f"FLAGS=--config={tmp_path}/kubelet.yaml\n")
    (tmp_path / "kubelet.yaml").write_text(f"staticPodPath: {tmp_path}/pods\n")
    (tmp_path / "pods").mkdir()
    (tmp_path / "pods/scheduler.yaml").write_text(
        "spec:\n  containers:\n  - command: [kube-scheduler, --config=/in/s.yaml, --v=2]\n"
        "    args: [--authentication-kubeconfig=/image/k, --kubeconfig=/in/gone]\n"
        "    volumeMounts: [{name: c, mountPath: /in}]\n"
        f"  volumes: [{{name: c, hostPath: {{path: {tmp_path}/files}}}}]\n"
    )
    (tmp_path / "files").mkdir()
    (tmp_path / "files/s.yaml").write_text("parallelism: 4\n")
    snapshot = await read(connections, tmp_path)
    assert snapshot.contents["/in/s.yaml"] == b"parallelism: 4\n"
    unread = {u.source: u.why for u in snapshot.use.unread}
    assert "not on the host" in unread["/image/k (exec plugin of kube-scheduler)"]
    assert f"{tmp_path}/files/gone (exec plugin of kube-scheduler)" in unread


async def test_entries_that_the_kubelet_skips_are_not_reported_as_unreadable(
    connections: Connections, tmp_path: Path
) -> None:
    (tmp_path / "kubelet.env").write_text(f"FLAGS=--pod-manifest-path={tmp_path}/pods\n")
    pods = tmp_path / "pods"
    (pods / "old").mkdir(parents=True)
    (pods / "backup.tar.gz").write_bytes(b"\x1f\x8b\0" * 100_000)
    (pods / "cni.yaml").write_text("kind: DaemonSet\ncontainers: []\n" + "#\n" * 200_000)
    (pods / "dangling.yaml").symlink_to("/nowhere")
    for name in ("README", ".kube-apiserver.yaml.swp", "kube-scheduler.yaml"):
        (pods / name).write_text("containers: [\n")
    use = (await read(connections, tmp_path)).use
    assert [u.source for u in use.unread] == [f"{pods}/kube-scheduler.yaml"]


async def test_yaml_bombs_are_reported_as_unreadable(
    connections: Connections, tmp_path: Path
) -> None:
    lines = ["a0: &a0 [1, 1]"] + [f"a{n}: &a{n} [*a{n - 1}, *a{n - 1}]" for n in range(1, 40)]
    (tmp_path / "kubelet.env").write_text(
        f"FLAGS=--config={tmp_path}/bomb.yaml --config-dir={tmp_path}/drop\n"
    )
    (tmp_path / "bomb.yaml").write_text("\n".join(lines))
    (tmp_path / "drop").mkdir()
    (tmp_path / "drop/deep.conf").write_text("a: " + "[" * 3000 + "]" * 3000)
    snapshot = await read(connections, tmp_path)
    unread = {u.source.removeprefix(str(tmp_path)): u.why for u in snapshot.use.unread}
    assert "aliases expand to more than" in unread["/bomb.yaml"]
    assert "nesting depth" in unread["/drop/deep.conf"]
    assert snapshot.contents == {}


async def test_oversized_file_is_reported_as_unreadable(
    connections: Connections, tmp_path: Path
) -> None:
    (tmp_path / "kube-proxy.env").write_text(f"FLAGS=--config={tmp_path}/proxy.yaml\n")
    (tmp_path / "proxy.yaml").write_bytes(b"#" * 1_100_000)
    use = (await read(connections, tmp_path)).use
    assert any("larger than" in u.why for u in use.unread)


async def test_unreachable_host_is_reported(server: SshConfig, tmp_path: Path) -> None:
    gone = HostConfig(name="h2", address="127.0.0.2", roles=("worker",))
    connections = Connections(SshConfig(**{**_fields(server), "port": 1}), Inventory([gone]))
    snapshots = await UseReader(connections, layout(tmp_path), 5.0).read(
        [gone, HostConfig(name="lb", address="127.0.0.3", roles=("load-balancer",))]
    )
    await connections.aclose()
    (snapshot,) = snapshots
    assert snapshot.use.host == "h2"
    assert snapshot.use.unread[0].source == "configuration"


def _fields(ssh: SshConfig) -> dict[str, object]:
    return {"user": ssh.user, "key": ssh.key, "known_hosts": ssh.known_hosts}


@pytest.mark.parametrize(("status", "expected"), [(0, ("pull-schema-1-image",)), (1, None)])
async def test_containerd_deprecations_are_read(
    server: SshConfig, connections: Connections, tmp_path: Path, status: int, expected: object
) -> None:
    table = (
        "ID  LAST OCCURRENCE  MESSAGE\nio.containerd.deprecation/pull-schema-1-image  2026  Text"
    )
    ctr = Path(server.key).parent / "sshd-bin/ctr"
    ctr.write_text(f"#!/bin/sh\necho '{table}'\nexit {status}\n")
    ctr.chmod(0o755)
    assert (await read(connections, tmp_path)).use.runtime_deprecations == expected
