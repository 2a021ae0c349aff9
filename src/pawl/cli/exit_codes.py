"""The exit codes of pawl commands. They are stable for use in pipelines
(docs/reference/commands.md)."""

DONE = 0
FINDINGS = 1
"""Exit code for warnings, a failed check, a missed availability target or a missing approval."""
REFUSED = 2
"""Exit code of a command that found blockers. A repair may have preceded the refusal."""
INCOMPLETE = 3
"""Exit code when some data could not be read, so that the result may be missing problems."""
ERROR = 4
"""Exit code for a usage error, an invalid configuration, a failed run, or a bug."""
BUSY = 75
"""Exit code when another pawl process is running on this cluster; retry later (EX_TEMPFAIL in
sysexits.h)."""
INTERRUPTED = 130
"""Exit code of a command that was stopped safely by a signal."""
BROKEN_PIPE = 141
"""Exit code when the reader closed the output pipe, as for a process that SIGPIPE terminates."""

BY_RESULT = {
    "done": DONE,
    "problems": FINDINGS,
    "paused": FINDINGS,
    "waiting": FINDINGS,
    "aborted": REFUSED,
    "incomplete": INCOMPLETE,
    "failed": ERROR,
    "interrupted": INTERRUPTED,
}
"""The exit code for each result of a verdict, and for each outcome of a run that stopped early."""
