"""The interface for providers that create and delete machines, such as a cloud API, Terraform or
your own class.

Operations are idempotent: `add` returns a machine that already exists with that image, and `remove`
ignores a missing machine. `replace` keeps the machine's data disk and address.
docs/project/extending.md lists all requirements, and
tests/conformance/infra/test_machine_providers.py checks them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

import msgspec

from pawl.core.model.facts.cluster import FileChecksums, Machine

Checksums = Mapping[str, FileChecksums]
"""The SHA-256 checksums of a machine's files, by component and file name."""


class MachineImage(msgspec.Struct, frozen=True, kw_only=True):
    """The exact component versions and additional command-line flags for a new machine.

    Attributes:
        versions: For example, {"kubernetes": "1.37.0", "etcd": "3.6.14"}.
        flags: For example, {"kube-apiserver": ("--emulated-version=1.36",)}, to be set at boot.
        epoch: The initial fencing epoch, so that the machine rejects older pawl processes before
            its creator has claimed it.
        replaces: The machine that the new one replaces. The provider stores this value and returns
            it as `Machine.replaces`.
    """

    versions: dict[str, str]
    flags: dict[str, tuple[str, ...]] = {}
    epoch: int = 0
    checksums: dict[str, FileChecksums] = {}
    """The checksums of the binaries that the upgrade plan approves, by component. A machine that
    downloads its own binaries must verify them against these checksums."""
    replaces: str = ""


class Machines(Protocol):
    async def list(self) -> tuple[Machine, ...]: ...

    async def add(self, name: str, role: str, pool: str, image: MachineImage) -> Machine:
        """Create a machine, and return it once its SSH server responds."""
        ...

    async def check_replaceable(self, name: str, image: MachineImage) -> None:
        """Check in advance that a machine can be recreated. Raise any error of `replace` that can
        be detected while the machine is still running."""
        ...

    async def replace(self, name: str, image: MachineImage) -> Machine:
        """Delete and recreate the machine with the same name, data disk and address."""
        ...

    async def remove(self, name: str) -> None: ...

    async def pending_cleanup(
        self, versions: Mapping[str, str], *, run_ended: bool = True
    ) -> tuple[str, ...]:
        """Describe the cleanup that the machine provider needs after an upgrade run ends or pauses,
        with one sentence for each change that `clean_up` would make.

        These are resuming the processes that pawl suspended to prevent machine terminations, and
        setting the release for future machines. Most providers have none.

        Args:
            versions: The Kubernetes version of each machine.
            run_ended: Whether the run has ended, as opposed to being paused, possibly for weeks.
        """
        ...

    async def clean_up(
        self,
        versions: Mapping[str, str],
        *,
        run_ended: bool = True,
        checksums: Mapping[str, Checksums] | None = None,
    ) -> None:
        """Clean up the machine provider after an upgrade run ends or pauses, by making the changes
        that `pending_cleanup` describes. This is idempotent.

        `checksums` are those of the release in `versions`, by machine, for machines that the
        provider creates later on its own.
        """
        ...
