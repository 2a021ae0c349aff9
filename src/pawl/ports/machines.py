"""Whoever makes and removes machines: a lab, a cloud, Terraform.

`add` of a machine that exists with that image returns it, `remove` of one that is gone does
nothing. A machine's data disk and address outlive it on `replace`. What a provider must do beyond
these verbs stands in docs/extending.md; tests/conformance/test_machines.py asks it of each.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

import msgspec

from pawl.model.facts.cluster import Machine, Sums

Checksums = Mapping[str, Sums]
"""The SHA-256 checksums of a machine's files, by component and file name."""


class Image(msgspec.Struct, frozen=True, kw_only=True):
    """What a machine is made from: exact versions, and extra flags for components.

    `versions`: {"kubernetes": "1.37.0", "etcd": "3.6.14"}; `flags`: {"kube-apiserver":
    ("--emulated-version=1.36",)} as cloud-init would set them. `epoch` is that of the pawl process,
    which the machine is born with: it refuses an older process from its first second, before its
    maker could claim it. `replaces` identifies the machine that the new one replaces; the provider
    stores it and returns it as `Machine.replaces`.
    """

    versions: dict[str, str]
    flags: dict[str, tuple[str, ...]] = {}
    epoch: int = 0
    checksums: dict[str, Sums] = {}
    """The plan's checksums by component. A machine that downloads binaries must verify them."""
    replaces: str = ""


class Machines(Protocol):
    async def list(self) -> tuple[Machine, ...]: ...

    async def add(self, name: str, role: str, pool: str, image: Image) -> Machine:
        """Make a machine; returns when its SSH server answers."""
        ...

    async def may_replace(self, name: str, image: Image) -> None:
        """Raise what `replace` would, as far as that can be told while the machine still serves."""
        ...

    async def replace(self, name: str, image: Image) -> Machine:
        """Delete the machine and make it again: same name, data disk and address."""
        ...

    async def remove(self, name: str) -> None: ...

    async def held(self, runs: Mapping[str, str], *, over: bool = True) -> tuple[str, ...]:
        """Return what the provider is told when a run ends, a sentence each: to go on with what
        was suspended, so that nothing else ended machines, and which release its next machines get.

        `runs`: of Kubernetes, by machine. `over`: whether the run is, or only stops, perhaps for
        weeks. Most providers need not be told anything.
        """
        ...

    async def give_back(
        self,
        runs: Mapping[str, str],
        *,
        over: bool = True,
        checksums: Mapping[str, Checksums] | None = None,
    ) -> None:
        """Make the changes that `held` describes. This is idempotent.

        `checksums` are those of the release in `runs`, by machine, for machines that the provider
        creates later on its own.
        """
        ...
