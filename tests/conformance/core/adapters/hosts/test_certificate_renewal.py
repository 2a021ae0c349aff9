"""The selection, renewal and installation of certificates, with the real kubeadm and openssl."""

import base64
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from importlib import resources
from itertools import count
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from pawl.core.adapters.hosts.snapshot import SCRIPT, HostSnapshot
from pawl.core.adapters.hosts.ssh import foreign_changes
from pawl.core.adapters.hosts.startup.inspection import inspect
from pawl.core.model.facts import certificates
from pawl.core.model.facts.cluster import ClusterState, Host, Installed
from pawl.core.model.settings.layout import LayoutConfig
from support.binaries import binaries
from support.pki import Credential, encoded

pytestmark = [pytest.mark.system, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))
ETC, PKI = "/etc/kubernetes", "/etc/kubernetes/pki"
ALL = set(certificates.authorities(PKI))
CONFIG = """\
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 198.18.0.11}
nodeRegistration: {name: cp-1, criSocket: "unix:///none"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.3
controlPlaneEndpoint: 127.0.0.1:PORT
encryptionAlgorithm: ECDSA-P256
"""
ISOLATE = 'mount --bind "$0" /etc && exec "$@"'
PODS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")


class Node:
    """A control plane node whose /etc is a temporary directory."""

    def __init__(self, at: Path, kubeadm: Path) -> None:
        self.at = at
        self.environment = {"PATH": f"{at}/bin:{kubeadm}:{os.environ['PATH']}"}

    def file(self, path: str) -> Path:
        return self.at / path.lstrip("/")

    def run(self, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["unshare", "-m", "sh", "-c", ISOLATE, f"{self.at}/etc", *words],
            env=self.environment,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
            start_new_session=True,
        )

    def guard(self, *words: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        result = self.run("sh", GUARD, f"{self.at}/var/epoch", "1", "5", "", *words)
        assert code in (None, result.returncode), result.stderr
        return result

    def renewable(self) -> list[str]:
        """Inspect the node as pawl does, and return the files that it would renew."""
        installed = tuple(Installed(component=name, pod=True, state="up") for name in PODS)
        host, files = Host(name="cp-1", address="", installed=installed), HostSnapshot()
        while True:
            found = inspect(host, LayoutConfig(kind="kubeadm"), files)
            if not (words := [word for request in files.take_requests() for word in request]):
                state = ClusterState(cluster="c", taken_at=0.0, hosts=(found,))
                return [each.where for each in certificates.renewable(found, state)]
            files.add(self.run("sh", "-s", "--", *words, stdin=SCRIPT).stdout)

    def files(self) -> dict[str, tuple[bytes, int, int]]:
        """Return the content, mode and owner of each file of Kubernetes."""
        found = (f for f in self.file(ETC).rglob("*") if f.is_file())
        return {
            f"/{f.relative_to(self.at)}": (f.read_bytes(), f.lstat().st_mode, f.stat().st_uid)
            for f in found
        }

    def credentials(self, path: str) -> tuple[bytes, bytes]:
        if path.endswith(".crt"):
            return self.file(path).read_bytes(), self.file(path).with_suffix(".key").read_bytes()
        user = yaml.safe_load(self.file(path).read_text())["users"][0]["user"]
        certificate, key = (user[f"client-{part}-data"] for part in ("certificate", "key"))
        return base64.b64decode(certificate), base64.b64decode(key)

    def has_its_key(self, path: str) -> bool:
        certificate, key = self.credentials(path)
        public = x509.load_pem_x509_certificate(certificate).public_key()
        return public == load_pem_private_key(key, None).public_key()

    def replace(self, path: str, new: Credential) -> None:
        if path.endswith(".crt"):
            self.file(path).write_text(new.certificate)
            self.file(path).with_suffix(".key").write_text(new.key)
            return
        config = yaml.safe_load(self.file(path).read_text())
        config["users"][0]["user"] = {
            "client-certificate-data": encoded(new.certificate),
            "client-key-data": encoded(new.key),
        }
        self.file(path).write_text(yaml.safe_dump(config))


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    """Reserve a port that refuses connections, so that kubeadm uses its default settings."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory, port: int) -> tuple[Path, Path]:
    at = tmp_path_factory.mktemp("original")
    kubeadm = binaries("kubeadm", "1.34.3", tmp_path_factory.mktemp("kubeadm"))
    shutil.copytree("/etc/alternatives", at / "etc/alternatives", symlinks=True)
    (at / "config.yaml").write_text(CONFIG.replace("PORT", str(port)))
    for phase in ("certs all", "kubeconfig all", "control-plane all", "etcd local"):
        # The last phase creates etcd's data directory.
        script = f"mount -t tmpfs none /var/lib && kubeadm init phase {phase} --config $0"
        result = Node(at, kubeadm).run("sh", "-c", script, f"{at}/config.yaml")
        assert result.returncode == 0, result.stderr
    return at, kubeadm


@pytest.fixture
def node(original: tuple[Path, Path], tmp_path: Path) -> Node:
    shutil.copytree(original[0] / "etc", tmp_path / "etc", symlinks=True)
    (tmp_path / "bin").mkdir()
    return Node(tmp_path, original[1])


def test_renewal_changes_nothing_before_the_installation_and_keeps_the_previous_keys(
    node: Node,
) -> None:
    os.chown(node.file(f"{PKI}/etcd/peer.key"), 1234, 1234)
    before, files = node.files(), node.renewable()
    assert set(files) == ALL
    node.guard("renew", PKI, *files)
    assert node.files() == before

    assert node.guard("install-renewed").stdout == ""
    after = node.files()
    assert {path: rest for path, (_, *rest) in after.items()} == {
        path: rest for path, (_, *rest) in before.items()
    }
    changed = {path for path in after if after[path] != before[path]}
    assert changed == ALL | {path.replace(".crt", ".key") for path in ALL}
    assert all(map(node.has_its_key, ALL))
    assert set(node.renewable()) == ALL
    (kept,) = node.file("var/epoch.certificates").iterdir()
    assert kept.stat().st_mode & 0o077 == 0
    assert all((kept / path[1:]).read_bytes() == before[path][0] for path in changed)

    node.guard("install-renewed")
    assert node.files() == after


@pytest.mark.parametrize("half", [0, 1])
def test_certificates_of_another_ca_are_not_selected(node: Node, half: int) -> None:
    company = Credential("kubernetes")  # It even has the name of the cluster's CA.
    for ca in ("ca", "front-proxy-ca", "etcd/ca"):
        with node.file(f"{PKI}/{ca}.crt").open("a") as bundle:
            bundle.write(company.certificate)
    foreign = set(sorted(ALL)[half::2])
    for path in foreign:
        node.replace(path, Credential("own", company))
    assert set(node.renewable()) == ALL - foreign


@pytest.mark.parametrize("key", ["", Credential("other").key], ids=["external", "another key"])
def test_certificates_of_a_ca_without_its_key_are_not_selected(node: Node, key: str) -> None:
    node.file(f"{PKI}/ca.key").unlink()
    if key:
        node.file(f"{PKI}/ca.key").write_text(key)
    others = {path for path, ca in certificates.authorities(PKI).items() if ca != f"{PKI}/ca.crt"}
    assert set(node.renewable()) == others
    before = node.files()
    assert "did not renew" in node.guard("renew", PKI, f"{PKI}/apiserver.crt", code=74).stderr
    node.guard("install-renewed")
    assert node.files() == before


@pytest.mark.parametrize("name", ["apiserver.crt", "apiserver.key"])
def test_certificate_or_key_that_is_used_with_another_file_is_not_selected(
    node: Node, name: str
) -> None:
    shutil.copy(node.file(f"{PKI}/{name}"), node.file(f"{PKI}/own-{name}"))
    manifest = node.file(f"{ETC}/manifests/kube-apiserver.yaml")
    manifest.write_text(manifest.read_text().replace(f"/{name}", f"/own-{name}"))
    assert set(node.renewable()) == ALL - {f"{PKI}/apiserver.crt"}


def test_renewal_keeps_trusted_cas_chains_comments_and_links(node: Node) -> None:
    ca, company = node.file(f"{PKI}/ca.crt").read_text(), Credential("company").certificate
    scheduler, serving = node.file(f"{ETC}/scheduler.conf"), node.file(f"{PKI}/apiserver.crt")
    text = scheduler.read_text().replace(encoded(ca), encoded(ca + company))
    scheduler.write_text(f"# edited\n{text}")
    serving.write_text(serving.read_text() + ca)
    key = serving.with_suffix(".key")
    key.rename(node.file("/etc/serving.pem"))
    key.symlink_to("../../serving.pem")
    files = (f"{ETC}/scheduler.conf", f"{PKI}/apiserver.crt")
    before = [node.credentials(path) for path in files]

    node.guard("renew", PKI, *files)
    node.guard("install-renewed")

    assert all(node.has_its_key(f) and node.credentials(f) not in before for f in files)
    pairs = zip(text.splitlines(), scheduler.read_text().splitlines()[1:], strict=True)
    assert [old.split()[0] for old, new in pairs if old != new] == [
        "client-certificate-data:",
        "client-key-data:",
    ]
    assert serving.read_text().endswith(ca)
    assert key.is_symlink()


def test_certificate_that_was_replaced_since_the_renewal_stays(node: Node) -> None:
    replaced, other = f"{PKI}/apiserver.crt", f"{PKI}/front-proxy-client.crt"
    before, own = node.credentials(other), Credential("own")
    node.guard("renew", PKI, replaced, other)
    node.replace(replaced, own)
    (change,) = foreign_changes("cp-1", node.guard("install-renewed").stdout)
    assert change.subject == f"cp-1:{replaced}"
    assert change.foreign_at == int(node.file(replaced).stat().st_ctime)
    assert node.credentials(replaced) == (own.certificate.encode(), own.key.encode())
    assert node.credentials(other) != before


def test_certificate_has_its_key_after_a_kill_at_any_point(node: Node) -> None:
    path, counter = f"{PKI}/apiserver.crt", node.at / "calls"
    before = node.files()
    node.guard("renew", PKI, path)
    for part in ("etc/kubernetes", "var"):
        shutil.copytree(node.at / part, node.at / "saved" / part, symlinks=True)
    for tool in ("mv", "rm", "ln"):
        (node.at / "bin" / tool).write_text(
            f'#!/bin/sh\n{shutil.which(tool)} "$@" || exit\nread -r left <{counter}\n'
            f"echo $((left - 1)) >{counter}\n[ $left != 1 ] || kill -KILL 0\n"
        )
        (node.at / "bin" / tool).chmod(0o755)

    for calls in count(1):
        for part in ("etc/kubernetes", "var"):
            shutil.rmtree(node.at / part)
            shutil.copytree(node.at / "saved" / part, node.at / part, symlinks=True)
        counter.write_text(f"{calls}\n")
        if node.guard("install-renewed", code=None).returncode == 0:
            break
        assert node.has_its_key(path), calls
        assert node.guard("install-renewed").stdout == ""
        after = node.files()
        assert node.has_its_key(path), calls
        assert after.keys() == before.keys()
        assert after[path][0] != before[path][0]
        assert after[path][1:] == before[path][1:]
    assert calls > 10
