"""Read the certificate that a server presents, for hosts whose files pawl cannot read."""

from contextlib import suppress
from typing import Any

import httpx2
lazy from cryptography import x509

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
    with suppress(httpx2.HTTPError, OSError, PawlError, ValueError):
        request = stream_request(client, "GET", f"{url}/version", seconds, **request_options)
        async with request as response:
            stream = response.extensions.get("network_stream")
            tls = stream.get_extra_info("ssl_object") if stream else None
            found = x509.load_der_x509_certificate(tls.getpeercert(True) if tls else b"")
            await read_body(response, seconds)  # This keeps the connection open.
        return describe_certificate(url, found)
    return None


def describe_certificate(where: str, found: x509.Certificate) -> Certificate:
    """Return the facts about the certificate in the file or at the URL `where`."""
    key_id = b""
    with suppress(x509.ExtensionNotFound, x509.DuplicateExtension, ValueError):
        extension = found.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
        key_id = extension.value.key_identifier or b""
    return Certificate(
        where=single_line(where),
        subject=single_line(found.subject.rfc4514_string()),
        not_after=found.not_valid_after_utc.timestamp(),
        not_before=found.not_valid_before_utc.timestamp(),
        issuer=single_line(f"{found.issuer.rfc4514_string()} {key_id.hex()}"),
    )
