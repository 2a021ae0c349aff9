"""The exceptions that pawl raises for expected failures.

    PawlError                    an error with a message for the operator
    ├── ConfigError              pawl.yaml or an option is invalid; lists all problems
    ├── Refused                  the operation is unsafe and was not started; lists all reasons
    │   └── Busy                 another pawl process holds the cluster; retry later
    ├── StepFailed               a step could not complete
    │   ├── Temporary            the step can be retried after `delay` seconds
    │   │   └── CheckExpired     a safety check is too old; repeat it and retry
    │   └── UnexpectedState      the cluster is in an unexpected state; pause the run
    ├── Fenced                   another process has taken over; stop immediately
    ├── JournalLost              the journal cannot be read or written
    ├── Unreachable              a source did not respond in time
    │   ├── CredentialsFailed    the cloud credentials do not work; pause the run
    │   └── InspectionFailed     SSH works, but the host cannot be inspected
    └── ArtifactError            an artifact is unavailable or has the wrong checksum

Adapters and executors raise only these, so the runner does not depend on any adapter's exceptions.
"""

import re
from collections.abc import Sequence

from pawl.core.model.text import escape_controls
lazy from pawl.core.model.changes import UnannouncedChange
lazy from pawl.core.model.findings import Finding
lazy from pawl.core.model.similar_findings import merge_reasons

PASSWORD = re.compile(r"(?<=://)[^\s`/?#]*:[^\s`]*(?=@)|(?<=password=)[^&\s`]+")
"""Matches the credentials in a URL: "user:password", or the value of a password parameter."""
NEXT_ACTION = "\nNext: "
"""The prefix of the last line of an error message. That line gives the operator's next action."""
JOURNAL_FAILURE_ADVICE = (
    "The cluster is not affected: a run reads its state from the cluster, and without a journal it "
    "only restarts the components that it had stopped. Fix the journal, then resume any "
    "interrupted run with: pawl run"
)


class PawlError(Exception):
    """The base class of all expected errors.

    `str(error)` is the message for the operator. Terminal control characters are escaped, because
    parts of it may come from untrusted sources.
    """

    def __init__(self, message: object = "") -> None:
        super().__init__(escape_controls(str(message)))


class ConfigError(PawlError):
    """The configuration is invalid. `problems` has one message per error, with passwords
    redacted."""

    def __init__(self, where: str, problems: Sequence[str]) -> None:
        self.where = where
        self.problems = tuple(PASSWORD.sub("…", p) for p in problems)
        super().__init__(f"{where}:\n" + "\n".join(f"  - {p}" for p in self.problems))


class Refused(PawlError):
    """pawl refused an operation because it is unsafe. That operation has not begun.

    `reasons` lists every reason. The error message groups reasons that differ only by object.
    `blockers` holds the findings behind the reasons, if the planner refused.
    """

    def __init__(self, reasons: Sequence[str], blockers: Sequence[Finding] = ()) -> None:
        self.blockers = tuple(blockers)
        self.reasons = tuple(reasons)
        super().__init__("refused:\n" + "\n".join(f"  - {r}" for r in merge_reasons(reasons)))


class Busy(Refused):
    """Another pawl process is working on this cluster. The command can be retried later."""

    RETRY_AFTER = 15.0
    """The seconds to wait before retrying a command on a cluster that another process has locked.
    This exceeds the duration of the lock's Lease, so the Lease of a crashed process has expired by
    then."""

    def __init__(self, why: str) -> None:
        super().__init__([f"{why} Retry after {self.RETRY_AFTER:.0f} s."])


class StepFailed(PawlError):
    """A step could not reach its end state. The run stops with this message."""


class Temporary(StepFailed):
    """A transient failure. The step is retried after `delay` seconds."""

    def __init__(self, message: str, delay: float) -> None:
        self.delay = delay
        super().__init__(message)


class CheckExpired(Temporary):
    """A command had no effect, and too much time has passed since pawl checked that it was safe.
    The caller should repeat the check and retry."""


class ChangedOutside(Temporary):
    """A write had no effect, because another process has changed the file or object since pawl
    read it. The next attempt edits the new content."""

    def __init__(self, change: UnannouncedChange) -> None:
        self.change = change
        super().__init__(change.foreign_sentence(), delay=1.0)


class UnexpectedState(StepFailed):
    """The cluster is in a state that pawl does not recognize. An operator must investigate."""


class Fenced(PawlError):
    """The current process has been fenced off, because another pawl process holds the cluster's
    Lease or has a higher fencing epoch.

    `host` is the host that rejected the command ("" for the Lease), `epoch` is the epoch that it
    has accepted, and `file` is where it stores that epoch.
    """

    def __init__(self, message: str, *, host: str = "", epoch: int = 0, file: str = "") -> None:
        self.host = host
        self.epoch = epoch
        self.file = file
        super().__init__(message)


class JournalLost(PawlError):
    """The journal cannot be read or written. The run restarts any stopped components and ends."""

    @property
    def cause(self) -> str:
        """Return the message without the advice about runs."""
        return str(self).removesuffix(JOURNAL_FAILURE_ADVICE).strip()


class Unreachable(PawlError):
    """A data source, such as a host or an API, did not respond in time. Its state is unknown, which
    does not mean that it is unhealthy."""


class CredentialsFailed(Unreachable):
    """The cloud credentials are missing, have expired or were rejected."""


class InspectionFailed(Unreachable):
    """A host accepts SSH connections, but pawl cannot become root or inspect the host."""


class ArtifactError(PawlError):
    """An artifact is unavailable or does not match its checksum."""

    component = ""
    """The component whose artifact a plan needed, such as "etcd", or "" if unknown."""
    version = ""
    """The release of `component` that the plan needed."""


class ArtifactUnavailable(ArtifactError):
    """No source provides an artifact. Unlike a failed verification, this suggests no tampering."""
