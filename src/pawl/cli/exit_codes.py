"""The exit codes of pawl commands. They are stable for use in pipelines
(docs/reference/commands.md)."""

from __future__ import annotations

DONE = 0
FINDINGS = 1
"""There are warnings, a failed check, a missed target or a missing approval."""
REFUSED = 2
"""The command found blockers and changed nothing."""
INCOMPLETE = 3
"""Some data could not be read, so the result may be missing problems."""
ERROR = 4
"""A usage error, an invalid configuration, a failed run, or a bug."""
BUSY = 75
"""Another pawl process is running on this cluster; retry later (EX_TEMPFAIL in sysexits.h)."""
INTERRUPTED = 130
"""The command was stopped safely by a signal."""
BROKEN_PIPE = 141
"""The reader closed the output pipe. This is the code of a process that SIGPIPE terminates."""
