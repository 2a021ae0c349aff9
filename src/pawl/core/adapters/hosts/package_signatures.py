"""Verify packages with a host's own package manager, and the keys that it trusts."""

import base64
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO

from pawl.core.adapters.hosts import scripts
from pawl.core.adapters.hosts.connection import Connections
from pawl.core.model.text import single_line
from pawl.core.ports.artifacts import SignedIndex

TIMEOUT_SECONDS = 300.0
"""The timeout for one verification, which includes the upload of an RPM package."""


async def signature_error(
    connections: Connections, host: str, packages: Sequence[Path], index: SignedIndex | None
) -> str | None:
    """Return the objection of apt to `index` or, without one, of rpm to one of `packages`."""

    async def verify(script: str, stdin: bytes | BinaryIO, *arguments: str) -> str | None:
        argv = ["/bin/sh", "-c", scripts.load(script), "sh", *arguments]
        result = await connections.run(host, argv, timeout=TIMEOUT_SECONDS, stdin=stdin)
        if result.code == 0 and result.out.strip() == "trusted":
            return None
        return single_line(result.out.strip() or result.error_line or "the verification failed")

    if index is not None:
        return await verify(
            "verify_apt_index", index.text, base64.b64encode(index.signature).decode()
        )
    for package in packages:
        with package.open("rb") as file:
            if error := await verify("verify_rpm", file):
                return error
    return None
