"""Add the user's options to the commands that pawl suggests, so they can be pasted as is.

Messages from the core and the journal contain bare commands such as "pawl run run-1", because
those layers do not know how pawl was invoked. This module adds options such as `--config` when the
text is displayed.
"""

import re
import shlex
from collections.abc import Mapping
from contextvars import ContextVar

COMMANDS_BY_OPTION = {
    "--config": (
        "approve", "artifact fetch", "artifact images", "check changelog", "check inventory",
        "check rehearse", "check scan", "check versions", "check waive", "check workloads",
        "config check", "etcd restore", "etcd snapshot", "etcd verify", "maintain", "plan",
        "report", "rollback", "run", "runs", "runs abort", "runs pause", "runs support-bundle",
        "status", "upgrade", "verify", "verify checks", "verify pack", "verify probe start",
        "verify probe status", "verify probe stop",
    ),
    "--no-probe": ("gitops apply", "maintain", "rollback", "run", "upgrade"),
}  # fmt: skip
"""The command-line options that are copied from the user's command to the commands that pawl
suggests, each with the commands that accept it."""
_NAMES = sorted(
    {name for names in COMMANDS_BY_OPTION.values() for name in names}, key=len, reverse=True
)
_COMMAND = re.compile(rf"\bpawl (?>({'|'.join(_NAMES)})(?![-\w]))(?! --config)")
"""The group is atomic, so that a subcommand with options is not matched as its parent command."""
_CURRENT_OPTIONS: ContextVar[dict[str, str]] = ContextVar("given")


def reset_options() -> None:
    """Forget the command-line options that were saved for adding to suggested commands. Called at
    the start and end of a command."""
    _CURRENT_OPTIONS.set({})


def remember_options(options: dict[str, str]) -> None:
    """Save the current command's options, so that they can be added to the commands that pawl
    suggests. Values are keyed by option name, and are "" for a boolean flag."""
    _CURRENT_OPTIONS.set(
        _CURRENT_OPTIONS.get({})
        | {name: options[name] for name in COMMANDS_BY_OPTION if name in options}
    )


def with_user_options(text: str, options: Mapping[str, str] = frozendict()) -> str:
    """Add the user's command-line options, and those in `options`, to each pawl command in the text
    that accepts them."""
    all_options = {**_CURRENT_OPTIONS.get({}), **options}
    if not all_options or "pawl " not in text:
        return text

    def with_options(found: re.Match[str]) -> str:
        words = [found[0]]
        for name in COMMANDS_BY_OPTION:
            if name in all_options and found[1] in COMMANDS_BY_OPTION[name]:
                words += [name, *([shlex.quote(all_options[name])] if all_options[name] else [])]
        return " ".join(words)

    return _COMMAND.sub(with_options, text)
