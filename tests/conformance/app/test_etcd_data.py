"""Reads the revision and the origin of a snapshot that a real API server has written to."""

import json
import ssl
import subprocess
import urllib.request
from pathlib import Path
from typing import NamedTuple

import anyio
import pytest

from pawl.app.snapshots.etcd_data import SnapshotInfo, origin_mismatch, read_snapshot
from pawl.core.adapters.etcd.database import read_database
from pawl.core.planning.rollback.restore import Member
from support.kube_apiserver import api_server
from support.pki import credentials


class Source(NamedTuple):
    snapshot: SnapshotInfo
    uid: str
    revision: int
    kubeconfig: Path


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Source:
    at = tmp_path_factory.mktemp("source")
    file = at / "snapshot.db"
    with api_server(at) as api:
        tls = ssl.create_default_context(cafile=at / "ca.crt")
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        tls.load_cert_chain(at / "admin.crt", at / "admin.key")
        url = f"{api.url}/api/v1/namespaces/kube-system"
        with urllib.request.urlopen(url, context=tls) as response:
            uid = json.load(response)["metadata"]["uid"]
        data = {"ca.crt": (at / "ca.crt").read_text(), "overflow-pages": "x" * 50_000}
        body = json.dumps({"metadata": {"name": "kube-root-ca.crt"}, "data": data}).encode()
        request = urllib.request.Request(
            f"{url}/configmaps", body, {"Content-Type": "application/json"}
        )
        urllib.request.urlopen(request, context=tls).close()
        subprocess.check_call(
            [at / "bin/etcdctl", "--endpoints", api.etcd, "snapshot", "save", file]
        )
    status = subprocess.check_output([at / "bin/etcdutl", "snapshot", "status", file, "-w=json"])
    return Source(
        anyio.run(read_snapshot, file, 0.0), uid, json.loads(status)["revision"], api.kubeconfig
    )


def test_uid_and_revision_match_the_api_server_and_etcdutl(source: Source) -> None:
    assert source.snapshot.uids == {source.uid}
    assert source.snapshot.database.revision == source.revision


@pytest.mark.parametrize(
    ("uid", "same_member", "same_ca", "accepted"),
    [
        pytest.param("same", False, False, True, id="members-replaced"),
        pytest.param("lost", True, False, True, id="data-lost"),
        pytest.param("other", True, True, True, id="started-on-empty-data"),
        pytest.param("other", True, False, False, id="same-addresses"),
        pytest.param("other", False, True, False, id="shared-ca"),
        pytest.param("lost", False, False, False, id="other-members"),
    ],
)
def test_only_snapshots_of_this_cluster_are_accepted(
    source: Source, tmp_path: Path, uid: str, same_member: bool, same_ca: bool, accepted: bool
) -> None:
    credentials(tmp_path)
    uids = frozenset({"same": [source.uid], "lost": [], "other": ["other"]}[uid])
    urls = source.snapshot.database.peer_urls if same_member else ("https://192.0.2.1:2380",)
    member = Member(host="a", name="a", peer_urls=urls, member_dir="")
    kubeconfig = source.kubeconfig if same_ca else tmp_path / "kubeconfig"
    assert (origin_mismatch(source.snapshot, uids, [member], kubeconfig) is None) is accepted


@pytest.mark.parametrize("kept", [0, 100, 8192])
@pytest.mark.parametrize("filler", [b"", b"\0", b"\xff", b"\1\0"])
def test_damaged_database_is_rejected(source: Source, kept: int, filler: bytes) -> None:
    data = source.snapshot.file.read_bytes()[:kept] + filler * source.snapshot.size

    async def read(offset: int, length: int) -> bytes:
        return data[offset : offset + length]

    with pytest.raises(ValueError, match=r"^it "):
        anyio.run(read_database, read)
