"""Runs a real kube-apiserver of any release, with a dedicated etcd and all APIs enabled."""

import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import httpx2
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from support.pki import Authority
from support.ports import free_ports

STARTUP_TIMEOUT_SECONDS = 600.0
"""Startup normally takes five seconds, but many times longer while test clusters are running."""
SERVE_REMOVED_APIS_ENV = {"KUBE_APISERVER_SERVE_REMOVED_APIS_FOR_ONE_RELEASE": "true"}
"""Makes a release serve the APIs that it has just removed (k8s.io/apiserver, deleted_kinds.go)."""


@contextmanager
def api_server(
    executable: Path, etcd: Path, at: Path, *flags: str, etcd_port: int = 0
) -> Iterator[httpx2.Client]:
    """Start the API server and yield an admin client. Logs and data are stored in `at`."""
    client_port, peer_port, port = free_ports(3)
    authority = Authority(at)
    certificate, key = authority.issue("admin", organization="system:masters")
    tokens, store = _signing_key(at / "tokens.key"), f"http://127.0.0.1:{etcd_port or client_port}"
    commands = (
        [
            etcd, f"--data-dir={at}/etcd", "--unsafe-no-fsync",
            f"--listen-client-urls={store}", f"--advertise-client-urls={store}",
            f"--listen-peer-urls=http://127.0.0.1:{peer_port}",
        ],
        [
            executable, f"--etcd-servers={store}",
            "--bind-address=127.0.0.1", f"--secure-port={port}",
            "--advertise-address=198.18.255.1", "--endpoint-reconciler-type=none",
            f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}",
            f"--client-ca-file={authority.ca}", f"--cert-dir={at}", "--authorization-mode=RBAC",
            f"--service-account-key-file={tokens}", f"--service-account-signing-key-file={tokens}",
            "--service-account-issuer=https://test", "--service-cluster-ip-range=10.0.0.0/24",
            "--runtime-config=api/all=true", "--watch-cache=false", *flags,
        ],
    )  # fmt: skip
    trust = ssl.create_default_context(cafile=authority.ca)
    trust.load_cert_chain(certificate, key)
    with ExitStack() as stack:
        log = stack.enter_context((at / "log").open("w"))
        for command in commands:
            process = subprocess.Popen(command, stdout=log, stderr=log, env=SERVE_REMOVED_APIS_ENV)
            stack.callback(process.wait)
            stack.callback(process.kill)
        url = f"https://127.0.0.1:{port}"
        client = httpx2.Client(
            base_url=url, verify=trust, timeout=STARTUP_TIMEOUT_SECONDS, trust_env=False
        )
        stack.enter_context(client)
        end = time.monotonic() + STARTUP_TIMEOUT_SECONDS
        while not _is_ready(client):
            assert process.poll() is None, (at / "log").read_text()[-3000:]
            assert time.monotonic() < end, (at / "log").read_text()[-3000:]
            time.sleep(0.5)
        yield client


def _is_ready(client: httpx2.Client) -> bool:
    with suppress(httpx2.TransportError):
        return all(client.get(p).is_success for p in ("/readyz", "/api/v1/namespaces/default"))
    return False


def _signing_key(file: Path) -> Path:
    key = rsa.generate_private_key(65537, 2048)
    form = serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL
    file.write_bytes(key.private_bytes(*form, serialization.NoEncryption()))
    return file
