"""Reads the versions that an EC2 instance boots with from the S3 object that its user data names.

The lab's own module uses small JSON documents. Other modules use Ignition, of which the lab reads
only the image tags of etcd and the kubelet. It does not install the files or start the units.
"""

import hashlib
import json
import re
from base64 import b64decode
from typing import Any
from urllib.parse import unquote, urlsplit

from botocore.exceptions import ClientError

_IMAGE_TAG = re.compile(r'^(ETCD|KUBELET)_IMAGE_TAG="?v([\d.]+)', re.MULTILINE)
_PRODUCTS = {"ETCD": "etcd", "KUBELET": "kubernetes"}


def read_versions(s3: Any, user_data: dict[str, Any]) -> dict[str, str]:
    """Return the version of each product, such as {"etcd": "3.5.33"}.

    The result is empty if the machine cannot boot, because the object is missing or its hash
    differs from the one in the user data.
    """
    if "ignition" not in user_data:
        checksum = f"sha256-{user_data['sha256']}"
        content = _download(s3, user_data["bucket"], user_data["key"], checksum)
        return dict(json.loads(content)) if content else {}
    reference = user_data["ignition"]["config"]["replace"]
    url, checksum = urlsplit(reference["source"]), reference.get("verification", {}).get("hash", "")
    content = _download(s3, url.netloc, url.path.removeprefix("/"), checksum)
    versions = {}
    for file in json.loads(content)["storage"]["files"] if content else ():
        for name, version in _IMAGE_TAG.findall(_inline_text(file["contents"].get("source", ""))):
            versions[_PRODUCTS[name]] = version
    return versions


def _download(s3: Any, bucket: str, key: str, checksum: str) -> bytes | None:
    """Return an object if it exists and matches `checksum`, which is "ALGORITHM-HEX" or empty."""
    try:
        content: bytes = s3.get_object(Bucket=bucket, Key=key)["Body"].read()
    except ClientError as error:
        if error.response["Error"]["Code"] == "NoSuchKey":
            return None
        raise
    algorithm, _, expected = checksum.partition("-")
    if checksum and hashlib.new(algorithm, content).hexdigest() != expected:
        return None
    return content


def _inline_text(source: str) -> str:
    """Return the content of a data URL (RFC 2397), or "" for a file that Ignition downloads."""
    header, _, data = source.partition(",")
    if not header.startswith("data:"):
        return ""
    return b64decode(data).decode(errors="replace") if header.endswith(";base64") else unquote(data)
