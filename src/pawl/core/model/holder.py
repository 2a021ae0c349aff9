"""Format the identity of a lock holder for display."""

from __future__ import annotations


def describe_holder(holder: str) -> str:
    """Return "process 4711 on vm" for an identity from `engine.identity`, or other text
    unchanged."""
    match holder.split("/"):
        case [host, _, _, pid, _]:
            return f"process {pid} on {host}"
        case _:
            return holder
