"""Runs a real three-member etcd cluster on loopback."""

import subprocess
from pathlib import Path

from pawl.core.model.settings.access import EtcdConfig
from pawl.core.model.settings.machines import HostConfig
from support.pki import Authority
from support.ports import free_ports

HOSTS = tuple(
    HostConfig(name=f"etcd-{n}", address=f"127.0.0.{n + 1}", roles=("etcd",)) for n in (1, 2, 3)
)


class Cluster:
    """Three members that use the same ports on three loopback addresses."""

    def __init__(self, directory: Path, binary: Path) -> None:
        self.directory = directory
        self.binary = binary
        self.client, self.peer = free_ports(2)
        authority = Authority(directory)
        self.crt, self.key = authority.issue("etcd")
        crt, key = authority.issue("client")
        self.config = EtcdConfig(
            ca=str(authority.ca), cert=str(crt), key=str(key), client_port=self.client
        )
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, host: HostConfig, *flags: str) -> None:
        c, p = self.client, self.peer
        peers = ",".join(f"{h.name}=https://{h.address}:{p}" for h in HOSTS)
        tls = [f"--{s}cert-file={self.crt}" for s in ("", "peer-")]
        tls += [f"--{s}key-file={self.key}" for s in ("", "peer-")]
        tls += [f"--{s}trusted-ca-file={self.config.ca}" for s in ("", "peer-")]
        self.processes[host.name] = subprocess.Popen(
            [
                self.binary,
                f"--name={host.name}",
                f"--data-dir={self.directory}/{host.name}",
                f"--listen-client-urls=https://{host.address}:{c}",
                f"--advertise-client-urls=https://{host.address}:{c}",
                f"--listen-peer-urls=https://{host.address}:{p}",
                f"--initial-advertise-peer-urls=https://{host.address}:{p}",
                f"--initial-cluster={peers}",
                "--client-cert-auth",
                "--peer-client-cert-auth",
                "--unsafe-no-fsync",
                *tls,
                *flags,
            ],
            stderr=(self.directory / f"{host.name}.log").open("ab"),
        )

    def stop(self) -> None:
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()
