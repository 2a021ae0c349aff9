"""Where a URL or an address leads, whoever wrote it."""

from __future__ import annotations

import re
from ipaddress import ip_address
from urllib.parse import urlsplit

LOOPBACK = ("127.0.0.1", "localhost", "::1")
_HOST = re.compile(r"[\w:][\w.:%-]{0,252}", re.ASCII)


def is_host(text: str) -> bool:
    """Return whether a text has only the characters of a host name or an IP address. Such a text
    is no flag, and no command for a shell."""
    return bool(_HOST.fullmatch(text))


def is_ip(text: str) -> bool:
    """Return whether this is an IP address, and no name of DNS."""
    try:
        return bool(ip_address(text))
    except ValueError:
        return False


def host_and_port(text: str) -> tuple[str, int]:
    """Return host and port of a URL or an address; "" and 0 for what has none."""
    try:
        parts = urlsplit(text if "//" in text else f"//{text}")
        return parts.hostname or "", parts.port or 0
    except ValueError:
        return "", 0


def with_port(host: str, port: int) -> str:
    """Return "198.18.0.1:6443", with an address of IPv6 in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
