"""Read the certificate that a server presents, for hosts whose files pawl cannot read."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import httpx2

from pawl.core.adapters.bounded import read_body, stream_request
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import Certificate
from pawl.core.model.text import single_line


async def served_certificate(
    client: httpx2.AsyncClient, url: str, seconds: float, **request_options: Any
) -> Certificate | None:
    """Return the verified certificate of the etcd member or API server at the base URL `url`.

    Return None if the request fails, which the server's health check reports.
    """
    from cryptography import x509

    with suppress(httpx2.HTTPError, OSError, PawlError, ValueError):
        request = stream_request(client, "GET", f"{url}/version", seconds, **request_options)
        async with request as response:
            stream = response.extensions.get("network_stream")
            tls = stream.get_extra_info("ssl_object") if stream else None
            found = x509.load_der_x509_certificate(tls.getpeercert(True) if tls else b"")
            await read_body(response, seconds)  # This keeps the connection open.
        return Certificate(
            where=url,
            subject=single_line(found.subject.rfc4514_string()),
            not_after=found.not_valid_after_utc.timestamp(),
            not_before=found.not_valid_before_utc.timestamp(),
        )
    return None
