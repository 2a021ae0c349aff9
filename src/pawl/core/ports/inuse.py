"""Interfaces for checking that the target version accepts each host's flags and configuration
files, by running its binaries locally."""

from collections.abc import Sequence
from typing import Protocol

import msgspec

from pawl.core.model.facts.host_config import FlagRejection, HostUse


class HostConfigSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """The component configuration that was read from one host.

    `contents` holds the non-secret configuration files, keyed by the path that the component uses.
    They are only passed to a binary for validation and are never stored.
    """

    use: HostUse
    contents: dict[str, bytes] = {}


class GeneratedPod(msgspec.Struct, frozen=True, kw_only=True):
    """A static pod that kubeadm has generated."""

    component: str
    image: str
    flags: tuple[str, ...]


class FlagValidator(Protocol):
    """Validates flags and configuration files by running a release's binary locally."""

    async def validate(
        self, readings: Sequence[HostConfigSnapshot], component: str, version: str
    ) -> tuple[FlagRejection, ...] | None:
        """Check whether a component's release accepts the flags and files of the given hosts.

        The binary runs locally, never as a server, and does not connect to anything.

        Returns:
            The rejected settings, or None if the binary is not available locally.

        Raises:
            Unreachable: The binary did not produce a result.
        """
        ...

    async def generate_pods(self, config: str, version: str) -> tuple[GeneratedPod, ...]:
        """Return the static pods that a kubeadm release generates from a ClusterConfiguration, or
        () if that binary is not available locally. Raises `Unreachable` if kubeadm fails."""
        ...
