"""The changes to objects and host files that a plan announces, and those that it did not.

A `diff` shows only the values that pawl has chosen, or that `formats.diffs` lists as harmless.
"""

from datetime import UTC, datetime
from typing import Any, Literal

import msgspec

from pawl.core.model.names import OptionalVersion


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
        foreign_at: The Unix time at which another process changed the subject, or None if the
            difference is the result of a step. Such a change has no diff, and is a task for the
            operator instead of a part of the verdict. For an object, it is when pawl noticed.
    """

    subject: str
    diff: tuple[str, ...]
    is_restored: bool = False
    foreign_at: float | None = None

    def foreign_sentence(self) -> str:
        host, is_file, path = self.subject.partition(":/")  # An object's name can have a colon.
        name = f"/{path} on {host}" if is_file else self.subject
        at = datetime.fromtimestamp(self.foreign_at or 0, UTC)
        return f"{name} was changed outside pawl at {at:%Y-%m-%d %H:%M:%S} UTC."


class ObjectUpdate(msgspec.Struct, frozen=True, kw_only=True):
    """The whole objects before and after one part of a step, by subject. They can contain secrets,
    so they never enter a plan or the journal.

    Attributes:
        part: "apply" for kubeadm's configuration, or the name of an add-on.
        version: The version of kubeadm, for an upgrade.
        before: The previous objects. None is one that does not exist.
        conflicts: The fields that both kubeadm and the operator change. `after` has the operator's
            values.
    """

    step: str = ""
    part: str = ""
    version: OptionalVersion = ""
    before: dict[str, dict[str, Any] | None]
    after: dict[str, dict[str, Any]]
    conflicts: dict[str, tuple[str, ...]] = {}
