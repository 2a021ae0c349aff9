"""An instance of an immutable lab boots only from the object that is in S3 at its launch."""

import json
from base64 import b64encode
from hashlib import sha512
from io import BytesIO
from typing import Any

import pytest
from botocore.exceptions import ClientError

from lab.immutable.boot_files import read_versions


def ignition_file(*sources: str) -> bytes:
    return json.dumps(
        {"storage": {"files": [{"contents": {"source": s}} for s in sources]}}
    ).encode()


ETCD = ignition_file("https://example.com/tool", "data:,A%3D1%0AETCD_IMAGE_TAG%3Dv3.5.33")
NODE = ignition_file("data:;base64," + b64encode(b'KUBELET_IMAGE_TAG="v1.31.4"').decode())


class Bucket:
    def get_object(self, **location: str) -> dict[str, Any]:
        objects = {"boot/etcd.json": ETCD, "boot/node.json": NODE}
        if content := objects.get(f"{location['Bucket']}/{location['Key']}"):
            return {"Body": BytesIO(content)}
        raise ClientError({"Error": {"Code": "NoSuchKey"}}, "GetObject")


@pytest.mark.parametrize(
    ("source", "hashed", "versions"),
    [
        ("s3://boot/etcd.json", ETCD, {"etcd": "3.5.33"}),
        ("s3://boot/node.json#checksum", None, {"kubernetes": "1.31.4"}),
        ("s3://boot/node.json", ETCD, {}),
        ("s3://boot/missing.json", None, {}),
    ],
    ids=["verified", "unverified", "another hash", "missing"],
)
def test_machine_boots_only_from_an_existing_file_with_the_expected_hash(
    source: str, hashed: bytes | None, versions: dict[str, str]
) -> None:
    reference: dict[str, Any] = {"source": source}
    if hashed:
        reference["verification"] = {"hash": f"sha512-{sha512(hashed).hexdigest()}"}
    assert read_versions(Bucket(), {"ignition": {"config": {"replace": reference}}}) == versions
