"""Runs a real kube-apiserver and a real etcd, without any other cluster components."""

import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import anyio
import msgspec
import yaml

from pawl.core.adapters.kube import KubeClient
from pawl.core.model.settings.config import Config
from support.binaries import binaries
from support.pki import Authority
from support.ports import free_ports
from support.versions import OLD


class Api:
    """Connection details of the API server and its etcd.

    `etcd` is etcd's URL without TLS. `etcd_port` is the port for clients that use certificates.
    """

    def __init__(
        self,
        port: int,
        kubeconfig: Path,
        crt: Path,
        etcd: str,
        etcd_port: int,
        authority: Authority,
    ) -> None:
        self.authority = authority
        self.port = port
        self.etcd, self.etcd_port = etcd, etcd_port
        self.url = f"https://127.0.0.1:{port}"
        self.kubeconfig = kubeconfig
        self.crt = crt


def prober_config(api: Api, **probes: float) -> Config:
    """Return a configuration with which the prober reaches the API server and its etcd."""
    files = {"ca": "ca.crt", "cert": "admin.crt", "key": "admin.key"}
    etcd = {key: str(api.kubeconfig.with_name(name)) for key, name in files.items()}
    settings = {
        "cluster": "t",
        "hosts": [{"name": "cp-1", "address": "127.0.0.1", "roles": ["control-plane", "etcd"]}],
        "ssh": {"key": "none", "known_hosts": "none"},
        "etcd": {**etcd, "client_port": api.etcd_port},
        "api": {"endpoint": api.url, "kubeconfig": str(api.kubeconfig)},
        "probes": {"timeout": 60, **probes},
    }
    return msgspec.convert(settings, Config)


def read_crd(path: Path) -> Any:
    return yaml.load(path.read_text(), yaml.CSafeLoader)


def install_crds(api: Api, *paths: Path) -> None:
    """Create the CustomResourceDefinition in each file, and wait until its resource is served."""
    crds, timeout = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", 300

    async def install() -> None:
        client = KubeClient(api.kubeconfig, "", timeout)
        for path in paths:
            spec = (await client.send("POST", crds, read_crd(path), dict))["spec"]
            url = f"/apis/{spec['group']}/{spec['versions'][0]['name']}/{spec['names']['plural']}"
            with anyio.fail_after(timeout):
                while not await client.find(url, dict, 429):
                    await anyio.sleep(0.2)
        await client.aclose()

    anyio.run(install)


@contextmanager
def api_server(
    d: Path, *etcd_flags: str, version: str = OLD, flags: Sequence[str] = ()
) -> Iterator[Api]:
    """Run etcd and an API server until the context exits, with their files in the directory `d`.

    `flags` are added to those of the API server, and override them.
    """
    etcd = binaries("etcd", "3.5.33", d / "bin") / "etcd"
    server = binaries("kube-apiserver", version, d / "bin") / "kube-apiserver"
    authority = Authority(d)
    crt, key = authority.issue("kube-apiserver")
    admin_crt, admin_key = authority.issue("admin", organization="system:masters")
    client, tls, peer, secure = free_ports(4)
    processes = [
        subprocess.Popen(
            [etcd, f"--data-dir={d}/etcd", "--unsafe-no-fsync", *etcd_flags,
             f"--listen-client-urls=http://127.0.0.1:{client},https://127.0.0.1:{tls}",
             f"--cert-file={crt}", f"--key-file={key}", f"--trusted-ca-file={authority.ca}",
             f"--advertise-client-urls=http://127.0.0.1:{client}",
             f"--listen-peer-urls=http://127.0.0.1:{peer}",
             f"--initial-advertise-peer-urls=http://127.0.0.1:{peer}",
             f"--initial-cluster=default=http://127.0.0.1:{peer}"],
            stderr=subprocess.DEVNULL,
        ),
        subprocess.Popen(
            [server, f"--etcd-servers=http://127.0.0.1:{client}", f"--secure-port={secure}",
             "--bind-address=127.0.0.1", "--advertise-address=192.0.2.1",
             f"--tls-cert-file={crt}", f"--tls-private-key-file={key}",
             f"--client-ca-file={authority.ca}", "--authorization-mode=RBAC",
             "--service-account-issuer=https://kubernetes.default.svc",
             f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
             "--service-cluster-ip-range=198.18.128.0/24", f"--cert-dir={d}",
             "--disable-admission-plugins=ServiceAccount", "--allow-privileged=true", *flags],
            stderr=(d / "apiserver.log").open("wb"),
        ),
    ]  # fmt: skip
    kubeconfig = d / "kubeconfig"
    kubeconfig.touch(mode=0o600)
    kubeconfig.write_text(
        yaml.safe_dump(
            {
                "current-context": "t",
                "contexts": [{"name": "t", "context": {"cluster": "t", "user": "t"}}],
                "clusters": [
                    {
                        "name": "t",
                        "cluster": {
                            "server": f"https://127.0.0.1:{secure}",
                            "certificate-authority": "ca.crt",
                        },
                    }
                ],
                "users": [
                    {
                        "name": "t",
                        "user": {
                            "client-certificate": str(admin_crt),
                            "client-key": str(admin_key),
                        },
                    }
                ],
            }
        )
    )
    try:
        context = ssl.create_default_context(cafile=str(authority.ca))
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        end = time.monotonic() + 90
        while True:
            try:
                urllib.request.urlopen(
                    f"https://127.0.0.1:{secure}/readyz", context=context, timeout=2
                )
                break
            except urllib.error.URLError, OSError:
                log = (d / "apiserver.log").read_text()[-2000:]
                assert processes[1].poll() is None, log
                assert time.monotonic() < end, log
                time.sleep(0.2)
        yield Api(secure, kubeconfig, crt, f"http://127.0.0.1:{client}", tls, authority)
    finally:
        for process in reversed(processes):
            process.kill()
            process.wait()
