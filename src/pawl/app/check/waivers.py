"""Load and update the waivers file, which is shared by all commands that report findings."""

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from pawl.core.model import waivers
from pawl.core.model.errors import ConfigError
from pawl.core.model.findings import Code, Trait
from pawl.core.model.findings.catalog import OBSOLETE
from pawl.core.model.release_notes import Acknowledgement
lazy from pawl.check.scan.rules import RULES
lazy from pawl.core.adapters.yaml_append import append_entry
lazy from pawl.core.adapters.yaml_file import read


class WaiverSet(NamedTuple):
    """The contents of a waivers file.

    Attributes:
        by_code: Waivers for the findings of `pawl plan` and `pawl check inventory`.
        by_rule: Waivers for the findings of `pawl lint` and `pawl check scan`.
    """

    by_code: tuple[waivers.Waiver, ...] = ()
    by_rule: tuple[waivers.Waiver, ...] = ()

    @property
    def for_inventory(self) -> tuple[waivers.Waiver, ...]:
        """The waivers whose codes `pawl check inventory` can report."""
        return tuple(w for w in self.by_code if w.code in Code.having(Trait.INVENTORY))


def load(
    default: Path | str, given: Path | None = None, *, skip_invalid: bool = False
) -> WaiverSet:
    """Load the waivers file `given`, which must exist, or else `default`, which is optional.

    `skip_invalid` omits the invalid entries, or all of an unreadable file, because they must not
    stop a run or a rollback. That is safe, because a missing waiver can only add a blocker.

    Raises:
        ConfigError: Lists all invalid entries.
    """
    path = given or Path(default)
    if not given and not path.is_file():
        return WaiverSet()
    try:
        found = waivers.decode(read(path), str(path), set(Code), RULES, skip_invalid=skip_invalid)
    except ConfigError:
        if not skip_invalid:
            raise
        found = ()
    return WaiverSet(tuple(w for w in found if w.code), tuple(w for w in found if w.rule))


def add(path: Path, added: Sequence[waivers.Waiver], today: str) -> None:
    """Add the waivers that a file does not contain yet. `today` is an ISO date in UTC.

    Raises:
        ConfigError: A waiver or the existing file is invalid. The file is unchanged.
    """
    names = ("code", "subject", "owner", "expires", "reason")
    entries = {waiver: {name: getattr(waiver, name) for name in names} for waiver in added}
    try:
        waivers.decode([*entries.values()], str(path), set(Code))
    except ConfigError as error:
        problems = [problem.removeprefix("waiver 1: ") for problem in error.problems]
        raise ConfigError("pawl check waive", problems) from error
    if obsolete := [waiver.code for waiver in added if waiver.code in OBSOLETE]:
        raise ConfigError("pawl check waive", [f"no plan reports {code}" for code in obsolete])
    if (expires := min(waiver.expires for waiver in added)) < today:
        raise ConfigError("pawl check waive", [f"--expires {expires} is in the past"])
    if path.is_file():
        read(path)  # Report a syntax error, after which pawl would ignore the new waivers too.
    existing = load(path, skip_invalid=True).by_code
    for waiver, entry in entries.items():
        if waiver not in existing:
            append_entry(path, "waivers", entry, allow_bare_list=True)


def load_acknowledgments(path: Path) -> tuple[Acknowledgement, ...]:
    """Return the release note acknowledgments in a waivers file, which does not have to exist.

    Raises:
        ConfigError: The file or one of its acknowledgments is invalid.
    """
    data, key = read(path) if path.is_file() else {}, waivers.ACKNOWLEDGMENTS
    entries = data.get(key) if isinstance(data, dict) else None
    try:
        return msgspec.convert(entries or (), tuple[Acknowledgement, ...])
    except msgspec.ValidationError as error:
        raise ConfigError(str(path), [f"{key}: {error}"]) from error


def acknowledge(path: Path, acknowledgment: Acknowledgement) -> None:
    """Add a release note acknowledgment to a waivers file, unless the file already contains it.

    Raises:
        ConfigError: The existing file is invalid. The file is unchanged.
    """
    if acknowledgment not in load_acknowledgments(path):
        append_entry(path, waivers.ACKNOWLEDGMENTS, msgspec.structs.asdict(acknowledgment))
