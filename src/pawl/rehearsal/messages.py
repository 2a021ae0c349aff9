"""The messages that the sandboxed worker sends to pawl, as one line of JSON each."""

import msgspec

from pawl.core.model.rehearsal import Rehearsal, StageName, StageResult


class Isolated(msgspec.Struct, frozen=True, tag=True):
    """The worker has verified its isolation and waits for the snapshot."""


class StageProgress(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """The progress of one stage. It is sent whenever the stage starts another activity.

    Attributes:
        number: The position of the stage, from 1 to `total`.
        version: The version of the API server binary in this stage.
        activity: What the stage is doing, such as "starting the API server".
        result: The result of the stage. It is set only in the stage's last message.
    """

    number: int
    total: int
    name: StageName
    version: str
    activity: str = ""
    result: StageResult | None = None


class Finished(msgspec.Struct, frozen=True, tag=True):
    """The rehearsal has ended with a verdict."""

    result: Rehearsal


class Failed(msgspec.Struct, frozen=True, tag=True):
    """The rehearsal has ended without a verdict. `reason` is the message for the operator."""

    reason: str


Message = Isolated | StageProgress | Finished | Failed
