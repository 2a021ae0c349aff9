"""Comparing etcd member data never blocks writes on two members at once."""

import anyio
import pytest

from pawl.core.adapters.etcd import GatewayEtcd, grpc_hash
from pawl.core.adapters.etcd.gateway import HashKV, Header, Status
from pawl.core.model.settings.machines import HostConfig

HOSTS = tuple(HostConfig(name=f"e{n}", address=f"10.0.0.{n}", roles=("etcd",)) for n in (1, 2, 3))


class Members:
    """A fake gateway whose members take some time to hash their data."""

    hashing = most = 0

    async def read(self, url: str) -> None:
        return

    async def hashed_revision(self, url: str) -> int:
        return 0

    async def status(self, url: str) -> Status:
        return Status(header=Header(revision=7))

    async def hash_kv(self, url: str, revision: int, timeout: float) -> HashKV:
        self.hashing += 1
        self.most = max(self.most, self.hashing)
        await anyio.sleep(0.01)
        self.hashing -= 1
        return HashKV(hash=revision)


def test_members_hash_their_data_sequentially() -> None:
    members = Members()
    hashes = anyio.run(GatewayEtcd(members, lambda: HOSTS, 2379).hashes)
    assert [(h.host, h.hash) for h in hashes] == [("e1", 7), ("e2", 7), ("e3", 7)]
    assert members.most == 1


def test_grpc_request_encodes_a_large_revision() -> None:
    assert grpc_hash.encode_request(300).hex(" ") == "00 00 00 00 03 08 ac 02"


@pytest.mark.parametrize(
    "body",
    ["", "0000000000", "00000000031001", "01000000021001", "00000000021080", "00000000020a05"],
    ids=["empty", "no fields", "truncated", "compressed", "open integer", "long field"],
)
def test_malformed_grpc_response_is_rejected(body: str) -> None:
    with pytest.raises(ValueError, match=r"gRPC|invalid"):
        grpc_hash.decode_response(bytes.fromhex(body))
