"""Select a proxy from the environment, like kubectl (golang.org/x/net/http/httpproxy)."""

from __future__ import annotations

import os
from collections.abc import Mapping
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

DEFAULT_PORTS = {"http": 80, "https": 443, "socks5": 1080, "socks5h": 1080}
"""The supported proxy URL schemes and their default ports."""
_LOOPBACK = ("localhost", "127.0.0.0/8", "::1")


def environment_proxy(url: str, environment: Mapping[str, str] = os.environ) -> str | None:
    """Return the URL in $HTTPS_PROXY, or None if it is unset or $NO_PROXY excludes `url`."""
    proxy = environment.get("HTTPS_PROXY") or environment.get("https_proxy")
    if not proxy:
        return None
    excluded = (environment.get("NO_PROXY") or environment.get("no_proxy", "")).lower().split(",")
    target = urlsplit(url)
    for entry in (*_LOOPBACK, *excluded):
        pattern = entry.strip().removesuffix(f":{target.port or 443}").strip("[]")
        if pattern == "*" or (pattern and _matches(target.hostname or "", pattern)):
            return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _matches(host: str, pattern: str) -> bool:
    """Return whether a host matches an IP address, a CIDR range or a domain with its subdomains."""
    try:
        return ip_address(host) in ip_network(pattern, strict=False)
    except ValueError:
        return host == pattern or host.endswith(f".{pattern.lstrip('*.')}")
