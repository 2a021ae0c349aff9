"""Fetch and verify a bundle of data about Kubernetes and etcd releases. This module does not parse
the bundle."""

from __future__ import annotations

import hashlib
from pathlib import Path

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from pawl.core.adapters.pages import fetch_page
from pawl.core.model.errors import PASSWORD, ArtifactError, ConfigError, Unreachable

MAX_BYTES = 32 << 20
"""Maximum size of a release data bundle. A typical bundle has about 1 MB."""
TIMEOUT_SECONDS = 20.0


def fetch_verified(source: str, *, sha256: str = "", public_key: bytes | None = None) -> bytes:
    """Return the content of a URL or file after verifying its checksum, its signature, or both.

    Args:
        source: An HTTPS URL or a file.
        sha256: The expected checksum, in hex.
        public_key: An Ed25519 key in PEM format. The signature is read from `source` + ".sig".

    Raises:
        ConfigError: No check is given, or the key is invalid.
        ArtifactError: A file is missing, or a check fails.
        Unreachable: The URL cannot be read.
    """
    if not sha256 and public_key is None:
        problem = "pass --key FILE or --sha256 HEX: pawl does not install unverified release data"
        raise ConfigError("pawl artifact data update", [problem])
    content = _read(source)
    actual = hashlib.sha256(content).hexdigest()
    if sha256 and actual != sha256.lower():
        raise _error(source, f"its SHA-256 is {actual}, not {sha256}")
    if public_key is not None:
        try:
            _ed25519(public_key).verify(_read(f"{source}.sig"), content)
        except InvalidSignature:
            raise _error(source, "its signature does not match the public key") from None
    return content


def _ed25519(pem: bytes) -> Ed25519PublicKey:
    try:
        key = load_pem_public_key(pem)
    except (ValueError, UnsupportedAlgorithm):
        key = None
    if not isinstance(key, Ed25519PublicKey):
        raise ConfigError(
            "pawl artifact data update", ["the key is not an Ed25519 public key in PEM format"]
        )
    return key


def _read(source: str) -> bytes:
    if "://" in source:
        try:
            content = fetch_page(source, max_bytes=MAX_BYTES, seconds=TIMEOUT_SECONDS)
        except Unreachable as error:
            raise Unreachable(PASSWORD.sub("…", str(error))) from None
    elif Path(source).is_file():
        with open(source, "rb") as file:
            content = file.read(MAX_BYTES + 1)
    else:
        content = None
    if content is None:
        raise _error(source, "there is no such file")
    if len(content) > MAX_BYTES:
        raise _error(source, f"it is larger than {MAX_BYTES >> 20} MiB")
    return content


def _error(source: str, problem: str) -> ArtifactError:
    return ArtifactError(f"{PASSWORD.sub('…', source)}: {problem}. Nothing was installed.")
