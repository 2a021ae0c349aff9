"""Select a proxy from the environment, like kubectl (golang.org/x/net/http/httpproxy)."""

import os
from collections.abc import Mapping
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

DEFAULT_PORTS = {"http": 80, "https": 443, "socks5": 1080, "socks5h": 1080}
"""The supported proxy URL schemes and their default ports."""
_LOOPBACK = ("localhost", "127.0.0.0/8", "::1")


def environment_proxy(url: str, environment: Mapping[str, str] = os.environ) -> str | None:
    """Return the proxy for a URL: $HTTPS_PROXY or $HTTP_PROXY, unless $NO_PROXY excludes it."""
    target, variable = urlsplit(url), proxy_variable(url)
    proxy = environment.get(variable) or environment.get(variable.lower())
    if not proxy:
        return None
    excluded = (environment.get("NO_PROXY") or environment.get("no_proxy", "")).lower().split(",")
    port = target.port or DEFAULT_PORTS.get(target.scheme)
    for entry in (*_LOOPBACK, *excluded):
        pattern = entry.strip().removesuffix(f":{port}").strip("[]")
        if pattern == "*" or (pattern and _matches(target.hostname or "", pattern)):
            return None
    return proxy if "://" in proxy else f"http://{proxy}"


def proxy_variable(url: str) -> str:
    """Return the name of the environment variable that sets the proxy for a URL."""
    return "HTTP_PROXY" if urlsplit(url).scheme == "http" else "HTTPS_PROXY"


def is_valid_proxy(proxy: str) -> bool:
    """Return whether a proxy's URL has a supported scheme, a host and a valid port."""
    try:
        parts = urlsplit(proxy)
        return parts.scheme in DEFAULT_PORTS and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False


def _matches(host: str, pattern: str) -> bool:
    """Return whether a host matches an IP address, a CIDR range or a domain with its subdomains."""
    try:
        return ip_address(host) in ip_network(pattern, strict=False)
    except ValueError:
        return host == pattern or host.endswith(f".{pattern.lstrip('*.')}")
