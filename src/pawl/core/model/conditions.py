"""The result of checking a condition of a destructive action: it holds, is violated or is unknown.

Only `HOLDS` permits the action. A check cannot pass by returning nothing.
"""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True)
class Holds:
    """Current data shows that the condition is true."""


@dataclass(frozen=True)
class Violated:
    """Current data shows that the condition is false.

    Attributes:
        reason: The message for the operator.
        response: Whether pawl retries the step, pauses the run, or fails the step.
    """

    reason: str
    response: Literal["retry", "pause", "fail"] = "retry"


@dataclass(frozen=True)
class Unknown:
    """The data for the condition is unreadable or missing. pawl retries the step."""

    reason: str


Verdict = Holds | Violated | Unknown
HOLDS = Holds()


def violated_if(reason: str | None) -> Verdict:
    """Convert the result of a rule. The caller must have checked that its input was complete."""
    return Violated(reason) if reason else HOLDS
