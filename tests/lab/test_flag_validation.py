"""Validates a host's flags and files with the target's real binaries, run on the runner."""

import asyncio
import socket
import tempfile
from pathlib import Path

import pytest

from lab.artifacts import LAB_ARTIFACTS
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.hosts.flag_validator import BinaryFlagValidator
from pawl.core.formats.host_config.documents import document
from pawl.core.formats.yaml_node import Node
from pawl.core.model.facts.host_config import FlagRejection, FlagUse, HostUse
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.version import Version
from pawl.core.ports.inuse import HostConfigSnapshot

VERSION = "1.37.0"
HOSTS = [
    HostConfig(name="cp-1", address="198.18.0.51", roles=("control-plane",)),
    HostConfig(name="cp-2", address="198.18.0.52", roles=("control-plane",)),
]
SERVER = (
    "--etcd-servers=https://198.18.0.21:2379",
    "--client-ca-file=/etc/kubernetes/pki/ca.crt",
    "--tls-cert-file=/etc/kubernetes/pki/apiserver.crt",
    "--tls-private-key-file=/etc/kubernetes/pki/apiserver.key",
    "--service-account-issuer=https://kubernetes.default.svc",
    "--service-account-key-file=/etc/kubernetes/pki/sa.pub",
    "--service-account-signing-key-file=/etc/kubernetes/pki/sa.key",
    "--service-cluster-ip-range=198.18.128.0/24",
    "--authorization-mode=Node,RBAC",
    "--audit-policy-file=/etc/kubernetes/audit.yaml",
    "--encryption-provider-config=/etc/kubernetes/encryption.yaml",
)
KUBELET = b"apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"
SCHEDULER = b"kind: KubeSchedulerConfiguration\napiVersion: kubescheduler.config.k8s.io/"


@pytest.fixture(scope="module", autouse=True)
def _held() -> None:
    held = asyncio.run(artifact_store(LAB_ARTIFACTS).resolver.local_versions("kubernetes"))
    if Version.parse(VERSION) not in held:
        pytest.skip(f"Kubernetes {VERSION} is not in the artifact cache")


def snapshot(component: str, *flags: str, host: str = "cp-1", **files: bytes) -> HostConfigSnapshot:
    contents = {f"/etc/kubernetes/{n}.yaml": data for n, data in files.items()}
    use = HostUse(
        host=host,
        flags=tuple(
            FlagUse(component=component, flag=f, path=f"/etc/kubernetes/{component}.env", line=n)
            for n, f in enumerate(flags, 1)
        ),
        documents=tuple(document(Node(None, 1), component, "config", path) for path in contents),
    )
    return HostConfigSnapshot(use=use, contents=contents)


def rejection_messages(
    *snapshots: HostConfigSnapshot, component: str, directory: Path | None = None
) -> list[str]:
    result = rejections(*snapshots, component=component, directory=directory)
    assert result is not None
    return [c.complaint for c in result]


def rejections(
    *snapshots: HostConfigSnapshot,
    component: str,
    version: str = VERSION,
    directory: Path | None = None,
) -> tuple[FlagRejection, ...] | None:
    flag_validator = BinaryFlagValidator(artifact_store(LAB_ARTIFACTS).resolver, HOSTS, directory)
    return asyncio.run(flag_validator.validate(snapshots, component, version))


def test_valid_api_server_flags_are_accepted() -> None:
    assert rejection_messages(snapshot("kube-apiserver", *SERVER), component="kube-apiserver") == []


@pytest.mark.parametrize(
    ("flag", "complaint"),
    [
        ("--feature-gates=SidecarContainers=true", "SidecarContainers"),
        ("--feature-gates=HostnameOverride=false", "locked to true"),
        ("--enable-admission-plugins=JobValidation", "JobValidation"),
        ("--runtime-config=gone.k8s.io/v1=true", "unknown api groups gone.k8s.io/v1"),
        ("--insecure-port=0", "unknown flag: --insecure-port"),
    ],
)
def test_rejected_api_server_flag_is_reported_with_its_line(flag: str, complaint: str) -> None:
    result = rejections(snapshot("kube-apiserver", *SERVER, flag), component="kube-apiserver")
    assert result is not None
    (messages,) = result
    assert complaint in messages.complaint
    assert messages.where == f"cp-1:/etc/kubernetes/kube-apiserver.env:{len(SERVER) + 1}"


@pytest.mark.parametrize(
    ("config", "complaint"),
    [
        (b"maxPods: 30\n", ""),
        (b"featureGates: {SidecarContainers: true}\n", "unrecognized feature gate"),
        (b"maxPods: -4\n", "maxPods (--max-pods) -4"),
    ],
)
def test_kubelet_validates_its_config_file(config: bytes, complaint: str) -> None:
    messages = rejection_messages(
        snapshot("kubelet", "--config=/etc/kubernetes/kubelet.yaml", kubelet=KUBELET + config),
        component="kubelet",
    )
    assert len(messages) == bool(complaint)
    assert complaint in "".join(messages)
    assert "cgroup" not in "".join(messages)


def test_removed_kubelet_flag_is_reported() -> None:
    (messages,) = rejection_messages(
        snapshot("kubelet", "--containerd=/run/c.sock"), component="kubelet"
    )
    assert "unknown flag: --containerd" in messages


@pytest.mark.parametrize(
    ("config", "complaint"),
    [
        (b"v1\n", ""),
        (b"v1beta3\n", "v1beta3"),
        (b"v1\nparallelism: -4\n", "parallelism"),
        (b"v1\nfoo: 1\n", 'unknown field "foo"'),
    ],
)
def test_scheduler_config_file_is_validated_although_it_is_loaded_late(
    config: bytes, complaint: str
) -> None:
    messages = rejection_messages(
        snapshot(
            "kube-scheduler",
            "--config=/etc/kubernetes/scheduler.yaml",
            scheduler=SCHEDULER + config,
        ),
        component="kube-scheduler",
    )
    assert len(messages) == bool(complaint), messages
    assert complaint in "".join(messages)


def test_kube_proxy_config_and_controller_manager_flags_are_validated() -> None:
    proxy = b"apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\n"
    flags = ("--config=/etc/kubernetes/proxy.yaml",)
    assert (
        rejection_messages(snapshot("kube-proxy", *flags, proxy=proxy), component="kube-proxy")
        == []
    )
    gate = proxy + b"featureGates: {SidecarContainers: true}\n"
    (messages,) = rejection_messages(
        snapshot("kube-proxy", *flags, proxy=gate), component="kube-proxy"
    )
    assert "SidecarContainers" in messages
    manager = "kube-controller-manager"
    assert rejection_messages(snapshot(manager, "--kubeconfig=/x"), component=manager) == []
    (messages,) = rejection_messages(
        snapshot(manager, "--concurrent-service-syncs=2"), component=manager
    )
    assert "--concurrent-service-syncs" in messages


def test_uncached_release_is_not_validated() -> None:
    assert rejections(snapshot("kubelet", "--v=2"), component="kubelet", version="1.99.0") is None


def test_validation_leaves_no_files_and_opens_no_port() -> None:
    # Use /tmp directly, because the sandbox user cannot enter pytest's directories.
    with tempfile.TemporaryDirectory(dir="/tmp") as directory, socket.socket() as held:
        Path(directory).chmod(0o755)
        held.bind(("0.0.0.0", 0))
        port = held.getsockname()[1]
        # The port is in use, so a server that tried to listen would report an error.
        for component in ("kube-apiserver", "kube-scheduler", "kube-controller-manager"):
            flags = SERVER if component == "kube-apiserver" else ("--kubeconfig=/x",)
            given = snapshot(component, *flags, f"--secure-port={port}")
            assert rejection_messages(given, component=component, directory=Path(directory)) == []
        assert list(Path(directory).iterdir()) == []
