"""Convert CPU architecture names to the GOARCH values that release artifacts use."""

from __future__ import annotations

_GOARCH = {"x86_64": "amd64", "aarch64": "arm64"}
"""The Kubernetes architectures for which `uname -m` and RPM use a different name."""


def to_goarch(machine: str) -> str:
    """Return "amd64" for "x86_64" and "arm64" for "aarch64". Other names are only lowercased."""
    return _GOARCH.get(machine.lower(), machine.lower())
