"""The checks of etcd's v2 store and user authentication, against real etcd."""

import asyncio
import hashlib
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx2
import pytest

from pawl.core.adapters.etcd import EtcdReader, Gateway
from pawl.core.adapters.etcd.port import GatewayEtcd
from pawl.core.adapters.hosts import v2_store
from pawl.core.adapters.hosts.startup import stored
from pawl.core.model.facts.cluster import Host, Installed
from pawl.core.model.facts.etcd_settings import EtcdSettings
from pawl.core.model.settings.layout import LayoutConfig
from support.binaries import binaries
from support.etcd_cluster import HOSTS, Cluster

OLD, NEW = "3.5.33", "3.6.14"
SNAPSHOTS = "--snapshot-count=1"


class Exited(Exception):
    """etcd exited before it became healthy."""


@contextmanager
def running(member: Cluster, release: str, *flags: str) -> Iterator[httpx2.Client]:
    """Run a single etcd member, and yield a client once it is healthy."""
    directory, host = member.directory / release, HOSTS[0]
    member.binary = directory / "etcd"
    if not directory.exists():
        binaries("etcd", release, directory)
    alone = f"--initial-cluster={host.name}=https://{host.address}:{member.peer}"
    member.start(host, alone, "--unsafe-no-fsync=false", *flags)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(member.config.ca)
    tls.load_cert_chain(member.config.cert, member.config.key)
    url, deadline = f"https://{host.address}:{member.client}", time.monotonic() + 120
    try:
        with httpx2.Client(base_url=url, verify=tls, trust_env=False, timeout=60) as client:
            while True:
                if member.processes[host.name].poll() is not None:
                    raise Exited((member.directory / f"{host.name}.log").read_text()[-5000:])
                with suppress(httpx2.TransportError):
                    if client.post("/v3/kv/put", json={"key": "YQ=="}).is_success:
                        break
                assert time.monotonic() < deadline
                time.sleep(0.1)
            yield client
    finally:
        member.stop()


@pytest.fixture
def member(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path, Path())


def wait_for_snapshot(member: Cluster, client: httpx2.Client) -> None:
    """Write until etcd has completed a snapshot that began after this call."""
    before, deadline = set(member.directory.rglob("*.snap")), time.monotonic() + 120
    while len(set(member.directory.rglob("*.snap")) - before) < 3:
        client.post("/v3/kv/put", json={"key": "YQ=="}).raise_for_status()
        assert time.monotonic() < deadline


def finds_v2_data(member: Cluster) -> tuple[bool, bool]:
    """Return the results of the plan's check and of the check with etcdutl."""
    root, data = member.directory, member.directory / "etcd-1/member"
    etcd = EtcdSettings(snap_dir=f"{data}/snap", wal_dir=f"{data}/wal")
    host = Host(name="h", address="", installed=(Installed(component="etcd", settings=etcd),))
    argv = stored.command(host, LayoutConfig(), 60, str(root))
    state = stored.StoredState(subprocess.check_output(argv, input=stored.SCRIPT, text=True))
    checksums = [hashlib.sha256(tool.read_bytes()).hexdigest() for tool in root.glob("*/etcdutl")]
    output = subprocess.check_output(v2_store.command(str(root), checksums, etcd), text=True)
    return bool(state.text("v2-store")), v2_store.reports_data(output, etcd)


def test_v2_keys_are_reported_exactly_while_they_stop_etcd_3_6(member: Cluster) -> None:
    with running(member, OLD, "--enable-v2", SNAPSHOTS) as client:
        client.put("/v2/keys/coreos.com/network/config?value=x").raise_for_status()
        wait_for_snapshot(member, client)
        assert finds_v2_data(member) == (True, True)
    with pytest.raises(Exited, match="v2store"), running(member, NEW):
        pass
    with running(member, OLD, "--enable-v2", SNAPSHOTS) as client:
        client.delete("/v2/keys/coreos.com?recursive=true").raise_for_status()
        client.put("/v2/keys/_hidden/key?value=x").raise_for_status()
        wait_for_snapshot(member, client)
        assert finds_v2_data(member) == (False, False)
    with running(member, NEW) as client:
        assert client.get("/version").json()["etcdserver"] == NEW


def test_etcdutl_finds_v2_requests_in_the_log_and_changes_no_file(member: Cluster) -> None:
    with running(member, OLD, "--enable-v2") as client:
        assert finds_v2_data(member) == (False, False)
        client.put("/v2/keys/a?value=x").raise_for_status()
        in_progress = [member.directory / "etcd-1/member/snap" / n for n in ("db.tmp.1", "f.snap")]
        for file in in_progress:
            file.touch()
        assert finds_v2_data(member) == (False, True)
        assert all(file.exists() for file in in_progress)


@pytest.mark.parametrize(
    ("release", "flag"),
    [
        pytest.param("3.4.16", "--client-cert-auth", marks=pytest.mark.conda),
        (NEW, "--client-cert-auth=false"),
    ],
)
def test_user_authentication_is_reported_once(member: Cluster, release: str, flag: str) -> None:
    async def causes() -> list[str]:
        gateway = Gateway(member.config, timeout=60)
        _, unread = await EtcdReader(gateway, member.client).read(HOSTS[:1])
        await gateway.aclose()
        return [each.cause for each in unread]

    with running(member, release, flag, "--bcrypt-cost=4") as client:
        assert asyncio.run(causes()) == []
        for method, request in {
            "user/add": {"name": "root", "password": "x"},
            "user/grant": {"user": "root", "role": "root"},
            "enable": {},
        }.items():
            client.post(f"/v3/auth/{method}", json=request).raise_for_status()
        assert asyncio.run(causes()) == ["etcd-auth"]


def test_users_are_listed_while_authentication_is_disabled(member: Cluster) -> None:
    async def users() -> tuple[str, ...]:
        gateway = Gateway(member.config, timeout=60)
        found = await GatewayEtcd(gateway, lambda: HOSTS[:1], member.client).users()
        await gateway.aclose()
        return found

    with running(member, NEW, "--client-cert-auth", "--bcrypt-cost=4") as client:
        assert asyncio.run(users()) == ()
        client.post("/v3/auth/user/add", json={"name": "root", "password": "x"}).raise_for_status()
        assert asyncio.run(users()) == ("root",)
