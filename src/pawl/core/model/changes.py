"""The changes to objects and host files that a plan announces, and those that it did not.

`formats.diffs` creates every `diff`, and removes the secrets from it.
"""

from __future__ import annotations

from typing import Literal

import msgspec


class AnnouncedChange(msgspec.Struct, frozen=True, kw_only=True):
    """A change that one step makes to one Kubernetes object or file.

    Attributes:
        step: The ID of the step.
        subject: "NAMESPACE/KIND/NAME" or "KIND/NAME" for an object, "HOST:PATH" for a host's file,
            and the path for a file on the workstation.
        diff: The lines of the diff.
    """

    step: str
    kind: Literal["object", "file"]
    subject: str
    diff: tuple[str, ...]


class UnannouncedChange(msgspec.Struct, frozen=True, kw_only=True):
    """A difference between the expected and the actual content of an object or file after a step.

    Attributes:
        subject: The object or file, named as in `AnnouncedChange`.
        diff: The lines of the diff from the expected to the actual content.
        is_restored: Whether the subject has the expected content again. If not, the run's verdict
            reports a problem.
    """

    subject: str
    diff: tuple[str, ...]
    is_restored: bool = False
