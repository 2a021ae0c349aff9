"""Convert CPU architecture names to the GOARCH values that release artifacts use."""

_GOARCH = {"x86_64": "amd64", "aarch64": "arm64"}
"""The Kubernetes architectures for which `uname -m` and RPM use a different name."""


def to_goarch(machine: str) -> str:
    """Convert a CPU architecture name to its Go name: "x86_64" to "amd64" and "aarch64" to "arm64".
    Other names are only lowercased."""
    return _GOARCH.get(machine.lower(), machine.lower())
