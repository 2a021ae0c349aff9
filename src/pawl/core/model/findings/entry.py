"""The properties that the catalog records for each finding."""

import enum
import functools
import re
from pathlib import Path
from typing import Self
lazy import tomllib

import msgspec


class Severity(enum.StrEnum):
    """The severity of a finding. A blocker prevents pawl from creating a plan. A warning is
    displayed, and the operator accepts it by approving the plan. Info needs no decision or action,
    and announces no downtime or loss, so a plan only counts it by default."""

    INFO = "info"
    WARNING = "warning"
    BLOCKER = "blocker"

    @property
    def rank(self) -> int:
        """Return a sort key that puts the most severe findings first."""
        return ("blocker", "warning", "info").index(self)

    @property
    def lowered(self) -> Severity:
        """Return the next lower severity. It is used for findings that are waived or based on
        outdated data."""
        return Severity.WARNING if self is Severity.BLOCKER else Severity.INFO


class Trait(enum.Enum):
    """A property that decides how pawl treats a finding."""

    WAIVABLE = enum.auto()
    """An operator may accept the risk. A finding that protects the run itself is not waivable."""
    LOSES_DATA = enum.auto()
    """A waiver lets a run delete pods or data permanently, so it must name its subject."""
    UNREAD = enum.auto()
    """A data source could not be read, so the result is incomplete (exit code 3)."""
    RECOVERABLE = enum.auto()
    """It often clears without help, so the preflight step of a run waits for it."""
    LASTING = enum.auto()
    """The warning also affects the next upgrade, so the report repeats it."""
    LIMITS_ROLLBACK = enum.auto()
    """A rollback is only best effort, which the report repeats."""
    ROLLBACK_EFFECT = enum.auto()
    """It describes an effect of a rollback, and not the cluster's readiness for it."""
    PREVENTS_RESTART = enum.auto()
    """A running component would not start again after a stop."""
    REJECTED_SETTING = enum.auto()
    """The release data lists a setting as unsupported, which a trial run may confirm."""
    WORKLOAD = enum.auto()
    """It comes from the analysis of the drains."""
    AWAITED = enum.auto()
    """It depends on current readiness or capacity, so a drain waits instead of pausing the run."""
    STORAGE = enum.auto()
    """It concerns the volumes of a pod, which are checked again before each eviction."""
    INVENTORY = enum.auto()
    """`pawl check inventory` reports it."""
    API_CLIENT = enum.auto()
    """It is the inventory's hint about an API client. A plan uses the scan's evidence instead."""


class Cost(enum.StrEnum):
    """The worst result that a run causes if it continues despite a finding."""

    DATA = "data"
    """Data is lost."""
    PROTECTION = "protection"
    """A protection ends, such as a backup, an admission policy or an authentication flag."""
    OUTAGE = "outage"
    """Requests fail, and the plan does not announce that."""
    DOWNTIME = "downtime"
    """Requests fail, and the plan announces that."""
    DELAY = "delay"
    """The run takes longer, or pawl stops it before any harm."""
    UPKEEP = "upkeep"
    """The operator has work to do after the run."""
    NONE = "none"

    @property
    def is_loss(self) -> bool:
        """Whether only a waiver may accept it. `--yes` and GitOps accept every warning."""
        return self in (Cost.DATA, Cost.PROTECTION, Cost.OUTAGE)


class Text(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A finding's table in `texts/`, as Markdown. Run `make pages` after a change.

    Attributes:
        title: The heading in docs/reference/findings.md.
        remedy: How to fix the cause. pawl prints it, unless the check has a more specific one.
        cost: The cost of accepting the finding at its highest severity.
        warning_cost: The cost in the cases in which a check lowers a blocker. Without it, the
            blocker cannot be lowered.
        short_remedy: Printed instead of a remedy that is written for the reference page.
        description: If the severity varies, it starts with the conditions in italics.
        harm: What the finding prevents. Required for a blocker.
    """

    title: str
    remedy: str
    cost: Cost
    warning_cost: Cost | None = None
    short_remedy: str = ""
    description: str = ""
    harm: str = ""


@functools.cache
def texts() -> dict[str, Text]:
    """Return the text of each finding by name."""
    tables: dict[str, dict[str, str]] = {}
    for file in Path(__file__).with_name("texts").glob("*.toml"):
        tables |= tomllib.loads(file.read_text())
    return msgspec.convert(tables, dict[str, Text])


class Entry(enum.StrEnum):
    """An entry of the catalog. It equals its published code, which plans and waivers store."""

    severity: Severity
    """The highest severity with which pawl reports the finding."""
    traits: tuple[Trait, ...]

    def __new__(cls, code: str, severity: Severity, *traits: Trait) -> Self:
        entry = str.__new__(cls, code)
        entry._value_, entry.severity, entry.traits = code, severity, traits
        return entry

    @classmethod
    @functools.cache
    def having(cls, trait: Trait) -> frozenset[Self]:
        """Return the entries with a trait. A stored code that the catalog lacks is in no set."""
        return frozenset(entry for entry in cls if trait in entry.traits)

    @property
    def text(self) -> Text:
        return texts()[self.name]

    @property
    def may_be_lowered(self) -> bool:
        """Whether the finding can be less than a blocker, because accepting it is then no loss."""
        cost = self.text.warning_cost if self.severity is Severity.BLOCKER else self.text.cost
        return cost is not None and not cost.is_loss

    @property
    def remedy(self) -> str:
        """The remedy that pawl prints, unless the check has a more specific one."""
        return " ".join((self.text.short_remedy or self.text.remedy).split())

    @property
    def commands(self) -> tuple[str, ...]:
        """The pawl commands that the finding's remedies name, such as "pawl run"."""
        remedies = " ".join([*self.text.remedy.split(), self.remedy])
        return tuple(dict.fromkeys(re.findall(r"`(pawl [^`]+)`", remedies)))
