"""Parse and validate host names, IP addresses and URLs from untrusted sources."""

import re
from ipaddress import ip_address
from urllib.parse import urlsplit

LOOPBACK = ("127.0.0.1", "localhost", "::1")
_HOST = re.compile(r"[\w:][\w.:%-]{0,252}", re.ASCII)


def is_host(text: str) -> bool:
    """Return whether the text contains only characters that are valid in a host name or IP address.

    Such a text cannot be interpreted as an option or as shell syntax.
    """
    return bool(_HOST.fullmatch(text))


def is_ip(text: str) -> bool:
    """Return whether the text is an IP address rather than a DNS name."""
    try:
        return bool(ip_address(text))
    except ValueError:
        return False


def host_and_port(text: str) -> tuple[str, int]:
    """Return the host and port of a URL or address. A missing part is returned as "" or 0."""
    try:
        parts = urlsplit(text if "//" in text else f"//{text}")
        return parts.hostname or "", parts.port or 0
    except ValueError:
        return "", 0


def with_port(host: str, port: int) -> str:
    """Return "host:port", with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
