"""Select the lines of a component's log that explain why it did not start."""

import re

from pawl.core.model.redaction import redact
from pawl.core.model.text import single_line

MAX_LINES = 5
MAX_LINE_LENGTH = 400

_ERROR = re.compile(
    r'^[EF]\d{4} |"level":"(?:error|fatal|panic)"'  # klog and etcd's zap logger
    r"|^(?!I\d{4} |\{)(?i:.*?\b(?:error|fatal|panic|fail|killed|denied|not defined|unknown flag))"
)
_NOISE = re.compile(
    r"\s|goroutine \d"  # usage text and stack traces
    r"|(?:Start|Stopp)(?:ed|ing) |Failed to start \S+\.service"  # systemd, on every restart
    r"|\S+: (?:Scheduled restart|Failed with result|Consumed|Deactivated|Start request)"
)
_EXIT = re.compile(r"\S+\.service: ")
_WARNING = re.compile(r"^W\d{4} .*", re.MULTILINE)
_DETAIL = re.compile(r',"(?:ts|caller|stacktrace)":"[^"\n]*"')
"""Matches the fields of etcd's log lines that do not help an operator."""
_VARYING = re.compile(r"\d+")
_STOP = re.compile(r"^Stopping .*\.\.\.\n(?:.*\n)*?Stopped .*", re.MULTILINE)
"""Matches the log lines of a requested stop of a systemd unit. systemd logs no "Stopping" for an
automatic restart."""


def relevant_lines(log: str) -> list[str]:
    """Return the last distinct error lines of a component's log, or its last lines if it contains
    no errors.

    Lines from before the unit's last requested stop are ignored if any lines follow it, because
    they come from the previous release. The result is redacted, escaped and shortened, so it is
    safe to print and to store.
    """
    log = _STOP.split(log.rstrip())[-1].strip() or log
    lines = [text for text in redact(log).splitlines() if text and not _NOISE.match(text)]
    errors = [text for text in lines if _ERROR.search(text)]
    # A crash loop repeats the same lines with other timestamps and process IDs.
    distinct: dict[str, str] = {}
    for text in reversed(errors or lines):
        distinct.setdefault(_VARYING.sub("", text), text)
    return [_shorten(single_line(text)) for text in reversed(list(distinct.values())[:MAX_LINES])]


def last_error(log: str) -> str:
    """Return the last of the `relevant_lines` that is the component's own error, or else the last
    line that systemd has logged about its exit. Return "" if the log has no error."""
    # A healthy API server also warns about its etcd connections, which would be a false lead.
    log = _DETAIL.sub("", _WARNING.sub("", log))
    errors = [text for text in relevant_lines(log) if _ERROR.search(text)]
    return next((text for text in reversed(errors) if not _EXIT.match(text)), "".join(errors[-1:]))


def _shorten(text: str) -> str:
    """Cut out the middle of a long line. Go programs put the root cause at the end."""
    half = MAX_LINE_LENGTH // 2
    return text if len(text) <= MAX_LINE_LENGTH else f"{text[:half]} ... {text[-half:]}"
