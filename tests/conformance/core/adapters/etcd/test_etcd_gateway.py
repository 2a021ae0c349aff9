"""Tests the `Etcd` port and its reader against three real etcd members with mutual TLS."""

import asyncio
import resource
import signal
import stat
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from cryptography import x509

from pawl.check.adapters.scan import storage_versions
from pawl.check.scan.facts import ScannedCount, UnavailableSource, UnreadableObjects
from pawl.check.scan.storage_versions import AtRiskResource
from pawl.core.adapters.etcd import EtcdReader, Gateway, GatewayEtcd
from pawl.core.adapters.etcd.gateway import EtcdRefused, Range, RangePage
from pawl.core.adapters.etcd.snapshot import verified_checksum
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import EtcdMember
from pawl.core.model.settings.access import EtcdConfig
from support.binaries import binaries
from support.etcd_cluster import HOSTS, Cluster
from support.pki import Authority
from support.ports import free_port

pytestmark = pytest.mark.anyio


def is_stopped(pid: int) -> bool:
    """Return whether every thread of the process has stopped."""
    threads = Path(f"/proc/{pid}/task").glob("*/stat")
    return all(t.read_text().rpartition(") ")[2].startswith("T") for t in threads)


@pytest.fixture(scope="module", params=["3.5.33", "3.6.14"])
def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("etcd")
    instance = Cluster(directory, binaries("etcd", request.param, directory / "bin") / "etcd")
    for host in HOSTS:
        instance.start(host)
    yield instance
    instance.stop()


@pytest.fixture
async def gateway(cluster: Cluster) -> AsyncIterator[Gateway]:
    instance = Gateway(cluster.config, timeout=1.5)
    end = time.monotonic() + 30
    while True:
        members, unread = await EtcdReader(instance, cluster.client).read(HOSTS)
        if not unread and all(m.healthy for m in members) and any(m.leader for m in members):
            break
        assert time.monotonic() < end, (members, unread)
        await asyncio.sleep(0.2)
    yield instance
    await instance.aclose()


@pytest.fixture
def port(gateway: Gateway, cluster: Cluster) -> GatewayEtcd:
    return GatewayEtcd(gateway, lambda: HOSTS, cluster.client)


async def members(gateway: Gateway, cluster: Cluster) -> tuple[EtcdMember, ...]:
    return (await EtcdReader(gateway, cluster.client).read(HOSTS))[0]


async def test_each_member_reports_its_own_status(gateway: Gateway, cluster: Cluster) -> None:
    read, unread = await EtcdReader(gateway, cluster.client).read(HOSTS)
    assert unread == ()
    assert [m.host for m in read] == ["etcd-1", "etcd-2", "etcd-3"]
    assert len({m.member_id for m in read}) == 3
    assert len({m.cluster_id for m in read}) == 1
    assert sum(m.leader for m in read) == 1
    for member in read:
        assert member.healthy
        assert member.version
        assert member.cluster_version
        assert member.raft_index >= member.applied_index > 0
        assert member.db_size >= member.db_in_use > 0
        assert (member.storage_version != "") == member.version.startswith("3.6")


async def test_only_the_leader_can_transfer_leadership(
    gateway: Gateway, cluster: Cluster, port: GatewayEtcd
) -> None:
    before = await members(gateway, cluster)
    old = next(m.host for m in before if m.leader)
    new = next(m.host for m in before if not m.leader)
    await port.move_leader(old, new, 5)
    assert next(m.host for m in await members(gateway, cluster) if m.leader) == new
    with pytest.raises(Temporary, match="not leader"):
        await port.move_leader(old, new, 5)
    with pytest.raises(StepFailed, match="not a member"):
        await port.move_leader(new, "etcd-9", 5)


async def test_member_that_never_started_is_listed_and_can_be_removed_twice(
    gateway: Gateway, cluster: Cluster, port: GatewayEtcd
) -> None:
    learner = {"peerURLs": [f"https://127.0.0.1:{free_port()}"], "isLearner": True}
    end = time.monotonic() + 30
    while len(found := await members(gateway, cluster)) == len(HOSTS):
        assert time.monotonic() < end
        with suppress(EtcdRefused):  # The members must have been connected for five seconds.
            await gateway.call(found[0].client_url, "cluster/member/add", learner, Range)
        await asyncio.sleep(0.5)
    added = next(m for m in found if m.learner)
    assert (added.healthy, list(added.peer_urls)) == (False, learner["peerURLs"])

    await port.remove_member("etcd-1", added.member_id)
    await port.remove_member("etcd-1", added.member_id)

    assert {m.host for m in await members(gateway, cluster)} == {h.name for h in HOSTS}


async def test_snapshot_is_complete_and_private(port: GatewayEtcd, tmp_path: Path) -> None:
    snapshot = await port.snapshot("etcd-2", tmp_path / "backups", "shop")
    assert stat.S_IMODE(snapshot.path.stat().st_mode) == 0o600
    assert snapshot.path.stat().st_size == snapshot.size
    assert {p.name for p in snapshot.path.parent.iterdir()} == {".gitignore", snapshot.path.name}
    assert snapshot.path.name == f"shop-etcd-2-{snapshot.revision}.db"


async def test_snapshot_copied_to_an_open_file_is_complete(port: GatewayEtcd) -> None:
    with tempfile.NamedTemporaryFile() as file:
        await port.copy_snapshot("etcd-2", file)
        assert verified_checksum(Path(file.name))


async def test_snapshot_never_overwrites_a_file(port: GatewayEtcd, tmp_path: Path) -> None:
    """The cluster name may contain a path traversal, and two clusters may have the same name."""
    first = await port.snapshot("etcd-1", tmp_path / "backups", "../../shop")
    second = await port.snapshot("etcd-1", tmp_path / "backups", "../../shop")
    assert first.path != second.path
    assert first.path.parent == second.path.parent == tmp_path / "backups"
    assert len(list(first.path.parent.glob("*.db"))) == 2


async def test_snapshot_is_deleted_only_if_its_checksum_matches(
    port: GatewayEtcd, tmp_path: Path
) -> None:
    snapshot = await port.snapshot("etcd-1", tmp_path, "shop")
    assert await port.snapshot_exists(snapshot.path, snapshot.size)
    await port.discard(snapshot.path, "0" * 64)
    assert snapshot.path.exists()
    await port.discard(snapshot.path, snapshot.sha256)
    assert not await port.snapshot_exists(snapshot.path, snapshot.size)


async def test_full_local_disk_is_not_reported_as_an_etcd_error(
    port: GatewayEtcd, tmp_path: Path
) -> None:
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (4096, before[1]))
    try:
        with pytest.raises(StepFailed, match=f"cannot be written to {tmp_path} on this machine"):
            await port.snapshot("etcd-1", tmp_path, "shop")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert [path.name for path in tmp_path.iterdir()] == [".gitignore"]


async def test_hashes_at_one_revision_are_equal(port: GatewayEtcd) -> None:
    hashes = await port.hashes()
    assert len(hashes) == 3
    assert len({(h.hash, h.revision, h.compact_revision) for h in hashes}) == 1


async def test_after_two_compactions_hashes_are_compared_from_memory(
    port: GatewayEtcd, gateway: Gateway, cluster: Cluster
) -> None:
    assert await port.hashes(only_ready=True) == ()
    urls = [f"https://{h.address}:{cluster.client}" for h in HOSTS]
    compacted = []
    for _ in range(2):
        put = await gateway.call(urls[0], "kv/put", {"key": b"k", "value": b"v"}, Range)
        revision = put.header.revision
        await gateway.call(urls[0], "kv/compaction", {"revision": str(revision)}, Range)
        for url in urls:  # Wait until a newly computed hash reflects the compaction at `revision`.
            await gateway.read(url)  # After this read, the member has applied the write.
            while (await gateway.hash_kv(url, revision, 5.0)).compact_revision == revision:
                await asyncio.sleep(0.02)
        compacted.append(revision)
    hashes = await port.hashes(only_ready=True)
    assert {(h.revision, h.compact_revision) for h in hashes} == {(compacted[1], compacted[0])}
    assert len({h.hash for h in hashes}) == 1


async def test_unresponsive_member_is_reported_and_the_others_are_read(
    gateway: Gateway, cluster: Cluster
) -> None:
    before = await members(gateway, cluster)
    victim = next(m.host for m in before if not m.leader)
    cluster.processes[victim].send_signal(signal.SIGSTOP)
    try:
        read, unread = await EtcdReader(gateway, cluster.client).read(HOSTS)
    finally:
        cluster.processes[victim].send_signal(signal.SIGCONT)
    silent = next(m for m in read if m.host == victim)
    assert silent.version is None
    assert not silent.healthy
    assert all(victim in u.source for u in unread)
    assert unread
    assert all(m.healthy for m in read if m.host != victim)


async def test_served_certificate_is_read(gateway: Gateway, cluster: Cluster) -> None:
    found = await gateway.certificate((await members(gateway, cluster))[0].client_url)
    issued = x509.load_pem_x509_certificate(cluster.crt.read_bytes())
    assert found
    assert found.not_after == issued.not_valid_after_utc.timestamp()


async def test_member_that_founds_a_cluster_on_an_empty_disk_is_foreign(
    gateway: Gateway, cluster: Cluster, tmp_path: Path
) -> None:
    host, others = HOSTS[0], [("", True)] * 2

    async def wait_for(endpoint: str) -> None:
        async with asyncio.timeout(60):
            while True:
                found = [(m.endpoint, m.healthy) for m in await members(gateway, cluster)]
                if found == [(endpoint, False), *others]:
                    return
                await asyncio.sleep(0.2)

    def stop() -> None:
        cluster.processes[host.name].terminate()
        cluster.processes[host.name].wait()

    stop()
    try:
        await wait_for("closed")
        alone = f"--initial-cluster={host.name}=https://{host.address}:{cluster.peer}"
        cluster.start(host, f"--data-dir={tmp_path}", alone)
        await wait_for("foreign")
    finally:
        stop()
        cluster.start(host)


async def test_no_member_is_healthy_without_quorum(gateway: Gateway, cluster: Cluster) -> None:
    stopped = [cluster.processes[h.name] for h in HOSTS[:2]]
    for process in stopped:
        process.send_signal(signal.SIGSTOP)
    try:
        while not all(is_stopped(p.pid) for p in stopped):
            await asyncio.sleep(0.01)
        read, unread = await EtcdReader(gateway, cluster.client).read(HOSTS)
    finally:
        for process in stopped:
            process.send_signal(signal.SIGCONT)
    assert not any(m.healthy for m in read)
    assert any("quorum" in u.why for u in unread)


async def test_client_certificate_from_another_ca_is_rejected(
    cluster: Cluster, tmp_path: Path
) -> None:
    other = Authority(tmp_path)
    crt, key = other.issue("stranger")
    config = EtcdConfig(
        ca=cluster.config.ca, cert=str(crt), key=str(key), client_port=cluster.client
    )
    gateway = Gateway(config, timeout=1.5)
    with pytest.raises(Unreachable):
        await gateway.status(f"https://{HOSTS[0].address}:{cluster.client}")
    await gateway.aclose()


@pytest.fixture
def older(tmp_path: Path) -> Path:
    return binaries("etcd", "3.5.33", tmp_path) / "etcd"


@pytest.mark.parametrize("cluster", ["3.6.14"], indirect=True, scope="function")
async def test_downgrade_by_one_minor_version_can_be_canceled(
    gateway: Gateway, cluster: Cluster, port: GatewayEtcd, older: Path
) -> None:
    """The first member already runs 3.5 when the downgrade is canceled. On that member the call
    would take effect but never return.
    """
    with pytest.raises(StepFailed, match="invalid downgrade"):
        await port.downgrade("validate", "3.3")
    await port.downgrade("validate", "3.5")
    await port.downgrade("enable", "3.5")
    end = time.monotonic() + 40
    while {m.storage_version for m in await members(gateway, cluster)} != {"3.5.0"}:
        assert time.monotonic() < end
        await asyncio.sleep(0.2)
    assert {m.downgrade_target for m in await members(gateway, cluster)} == {"3.5.0"}
    first = cluster.processes[HOSTS[0].name]
    first.terminate()
    first.wait()
    cluster.binary = older
    cluster.start(HOSTS[0])
    while not all(m.healthy for m in await members(gateway, cluster)):
        assert time.monotonic() < end
        await asyncio.sleep(0.2)
    assert (await members(gateway, cluster))[0].version == "3.5.33"
    assert "accepted" in await port.downgrade("cancel")
    while {m.downgrade_target for m in await members(gateway, cluster)} != {""}:
        assert time.monotonic() < end
        await asyncio.sleep(0.2)
    await port.downgrade("cancel")  # Canceling is idempotent.


CIDRS = AtRiskResource(
    group="networking.k8s.io",
    resource="servicecidrs",
    kind="ServiceCIDR",
    versions={"networking.k8s.io/v1alpha1": "1.34"},
)
RULES = AtRiskResource(
    group="example.com", resource="rules", kind="Rule", versions={"example.com/v1": ""}
)


async def test_storage_versions_are_read_in_pages(gateway: Gateway, cluster: Cluster) -> None:
    url, dead = f"https://127.0.0.2:{cluster.client}", "https://127.0.0.9:1"

    async def put(key: str, value: str) -> None:
        await gateway.call(url, "kv/put", {"key": key.encode(), "value": value.encode()}, RangePage)

    for number in range(7):
        version = "v1alpha1" if number % 2 else "v1"
        value = f'{{"apiVersion":"networking.k8s.io/{version}","kind":"ServiceCIDR"}}'
        await put(f"/registry/servicecidrs/c{number}", value)
    # Adjacent keys that must not be counted, and a value whose version cannot be read.
    old = '{"apiVersion":"networking.k8s.io/v1alpha1","kind":"X"}'
    await put("/registry/servicecidrs", old)
    await put("/registry/servicecidrs0", old)
    await put("/registry/rules/r", "k8s:enc:kms:v2:key:…")

    facts = await storage_versions.read(
        gateway, [dead, url], storage_versions.StorageLayout(), [CIDRS, RULES], limit=2
    )
    assert facts == (
        ScannedCount(what="values in etcd", objects=7),
        UnreadableObjects(
            resource="servicecidrs",
            kind="ServiceCIDR",
            api_version="networking.k8s.io/v1alpha1",
            count=3,
            examples=("c1", "c3", "c5"),
        ),
        ScannedCount(what="values in etcd", objects=1),
        UnavailableSource(
            where="etcd",
            why="cannot determine the storage version of rules.example.com: the value is encrypted "
            "at rest",
        ),
    )
    own = storage_versions.StorageLayout(overridden_resources=("networking.k8s.io/servicecidrs",))
    (missed,) = await storage_versions.read(gateway, [url], own, [CIDRS])
    assert isinstance(missed, UnavailableSource)
    assert "a separate etcd cluster" in missed.why
    (missed,) = await storage_versions.read(
        gateway, [dead], storage_versions.StorageLayout(), [CIDRS, RULES]
    )
    assert isinstance(missed, UnavailableSource)
    assert missed.where == "etcd/servicecidrs.networking.k8s.io"
