"""The changes that a plan makes on its hosts, and their display."""

from collections.abc import Iterator

import msgspec

from pawl.core.model.kube.quantity import format_bytes
from pawl.core.model.text import single_line


class Operation(msgspec.Struct, frozen=True):
    """One change on a host.

    Attributes:
        words: The verb of guard.sh and the arguments that are known before the run. The adapter
            appends the others, such as the checksum of the content that it replaces.
        lines: The equivalent shell commands. A comment describes a change that has none.
        size: The estimated number of bytes that it adds to `layout.root`.
    """

    words: tuple[str, ...]
    lines: tuple[str, ...]
    size: int = 0


class HostOperations(msgspec.Struct, frozen=True, kw_only=True):
    """The operations of a plan on each host, in order.

    Attributes:
        root: The hosts' directory for staged files.
        records: The hosts' directory for pawl's records.
        gap: Why the lists are incomplete, or "".
    """

    hosts: dict[str, tuple[Operation, ...]] = {}
    root: str = ""
    records: str = ""
    gap: str = ""

    def notes(self) -> list[str]:
        """Return the sentences that apply to all hosts, or none if no host changes."""
        notes = [f"This list is incomplete. {single_line(self.gap)}"] if self.gap else []
        if self.hosts:
            notes += [
                "pawl runs the equivalent of these commands as root. Do not run them yourself.",
                f"It also keeps its script and records in {single_line(self.records)}, and runs a "
                "temporary pawl-watchdog unit.",
                "A controller that stops only for its API server keeps running unless it leads.",
                "After a failure or an interruption, it can stage and restart the previous "
                "versions.",
            ]
        return notes

    def scripts(self) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield a heading and the lines for each set of hosts that have the same operations."""
        names: dict[tuple[tuple[str, ...], int], list[str]] = {}
        for host, operations in self.hosts.items():
            lines = tuple(single_line(line) for each in operations for line in each.lines)
            names.setdefault((lines, sum(each.size for each in operations)), []).append(host)
        for (lines, size), hosts in names.items():
            space = f" (adds about {format_bytes(size)} to {self.root})" if size else ""
            yield single_line(f"{', '.join(hosts)}{space}"), lines
