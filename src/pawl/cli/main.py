"""The `pawl` entry point: runs the requested command and maps errors to exit codes.

The exit codes are stable and are defined in `exit_codes`.
"""

import errno
import faulthandler
import io
import os
import re
import signal
import sys
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
lazy import traceback

lazy from cyclopts import CycloptsError

from pawl.cli import exit_codes, startup
from pawl.cli.command_list import SUBCOMMANDS, print_overview
from pawl.core.model.commands import suggestion
from pawl.core.model.environment import SUDO_PASSWORD_VARIABLE
from pawl.core.model.errors import Busy, ConfigError, Fenced, PawlError, Refused, Unreachable
from pawl.core.model.pawl_version import __version__
from pawl.output import terminal
from pawl.output.wrapping import print_error
lazy from pawl.app.wiring import run_in_loop
lazy from pawl.cli.application import app
lazy from pawl.cli.commands.gitops import config_of
lazy from pawl.output.logs import log_to_stderr

_DISK_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)
"""The errno values that indicate a full or failing disk. Such an error includes no file name if it
occurred while writing to a stream."""
_NO_TEMPORARY_DIRECTORY = "No usable temporary directory"
"""The message of `tempfile` if every candidate directory is full or read-only."""

_STANDARD_ERROR = 2

INTERRUPT_RETRY_SECONDS = 5.0
"""Time that an interrupted command gets to clean up before the interrupt is raised again."""
RECURSION_LIMIT = 11_000
"""The Python recursion limit. Kubernetes API objects can be nested 10,000 levels deep
(`maxNestingDepth` in Go's encoding/json), so with the default limit of 1,000, any tenant's object
could crash a command."""

_INTENDED_COMMANDS = {
    "version": "--version",
    "help": "--help",
    "resume": "run",
    "runs list": "runs",
}
"""Commands that other tools have, with pawl's equivalent."""

_VERBOSE = re.compile("-v+")
_UNINDENTED_LINE = re.compile(r"\n(?! )")
"""Matches unindented continuation lines in an error. They are indented before printing, so that
external text cannot imitate a message from pawl."""


def exit_code(error: BaseException) -> int:
    """Return the documented exit code for an error."""
    match error:
        case ConfigError():
            return exit_codes.ERROR
        case Busy() | Fenced():  # a fenced run may have made changes, so it is not a refusal
            return exit_codes.BUSY
        case Refused():
            return exit_codes.REFUSED
        case Unreachable():
            return exit_codes.INCOMPLETE
        case KeyboardInterrupt():
            return exit_codes.INTERRUPTED
        case _:
            return exit_codes.ERROR


def main(
    argv: Sequence[str] | None = None, dispatch: Callable[[list[str]], object] | None = None
) -> None:
    """Run the command with `argv` (default: the process's own arguments), and exit.

    `dispatch` executes the arguments and returns the exit code. It defaults to pawl's commands.
    """
    # Child processes, including those of libraries, no longer inherit it. `os.environ` keeps it.
    os.unsetenv(SUDO_PASSWORD_VARIABLE)
    _prepare_stdout()
    if not faulthandler.is_enabled():
        faulthandler.enable(_STANDARD_ERROR)  # print a traceback if a C extension crashes
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGALRM):
        if signal.getsignal(number) is signal.SIG_DFL:  # under nohup SIGHUP is ignored
            with suppress(ValueError):  # handlers can only be set in the main thread
                signal.signal(number, _as_ctrl_c)
    sys.setrecursionlimit(max(RECURSION_LIMIT, sys.getrecursionlimit()))
    if argv is None and startup.is_short(split_verbosity(sys.argv[1:])[0]):
        startup.tune_interpreter()
    with terminal.safe_output():
        _run(sys.argv[1:] if argv is None else list(argv), dispatch or _dispatch)


def _as_ctrl_c(*_: object) -> None:
    """Forward a signal to the current SIGINT handler.

    If SIGINT is ignored, as in a shell's background jobs, raise KeyboardInterrupt directly. Python
    discards exceptions raised inside its own callbacks (for example, at the end of an import), so a
    timer repeats the exception until it is handled.
    """
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.setitimer(signal.ITIMER_REAL, INTERRUPT_RETRY_SECONDS)
        raise KeyboardInterrupt
    signal.raise_signal(signal.SIGINT)


def split_verbosity(args: list[str]) -> tuple[list[str], int]:
    """Return the arguments without `-v`, `-vv` and `--verbose`, and the verbosity they select.

    Arguments after `--` are left unchanged.
    """
    end = args.index("--") if "--" in args else len(args)
    counts = [1 if w == "--verbose" else len(w) - 1 if _VERBOSE.fullmatch(w) else 0 for w in args]
    remaining = [word for i, word in enumerate(args) if i >= end or not counts[i]]
    return remaining, sum(counts[:end])


def _logging(verbosity: int) -> AbstractContextManager[None]:
    """Log to standard error if requested. Otherwise `logging` is not even imported."""
    if not verbosity:
        return nullcontext()
    return log_to_stderr(verbosity)


def _run(args: list[str], dispatch: Callable[[list[str]], object]) -> None:
    try:
        args, verbosity = split_verbosity(args)
        with _logging(verbosity):
            result = dispatch(args)
        sys.stdout.flush()  # flush now, so that a full disk can still be reported
    except PawlError as error:
        if str(error):
            print_error("pawl: " + _UNINDENTED_LINE.sub("\n  ", str(error)))
        sys.exit(exit_code(error))
    except KeyboardInterrupt as stopped:
        signal.setitimer(signal.ITIMER_REAL, 0)
        with suppress(OSError):  # the terminal may be gone
            print(
                "pawl: stopped; to continue, run the same command again",
                file=sys.stderr,
                flush=True,
            )
        sys.exit(exit_code(stopped))
    except BrokenPipeError:  # the reader closed the pipe; exit code 0 would mean "no findings"
        _discard_output()
        sys.exit(exit_codes.BROKEN_PIPE)
    except SystemExit as ended:
        # rich exits with 1, which means "findings"
        if isinstance(ended.__context__, BrokenPipeError):
            _discard_output()
            sys.exit(exit_codes.BROKEN_PIPE)
        raise
    except Exception as error:
        if isinstance(error, OSError) and (error.filename or error.errno in _DISK_ERRNOS):
            target = error.filename or "the output"
            print(f"pawl: {target}: {error.strerror}", file=sys.stderr)
            _discard_output()
            sys.exit(exit_codes.ERROR)
        if isinstance(error, FileNotFoundError) and _NO_TEMPORARY_DIRECTORY in str(error):
            print(f"pawl: {error.strerror}. Free some disk space, or set TMPDIR.", file=sys.stderr)
            sys.exit(exit_codes.ERROR)
        # This is a bug. Print the traceback, but avoid Python's exit code 1, which means
        # "findings".
        traceback.print_exc()
        print(
            "pawl: this is a bug in pawl; please include the lines above in a bug report",
            file=sys.stderr,
        )
        sys.exit(exit_codes.ERROR)
    sys.exit(result if isinstance(result, int) else 0)


def _dispatch(args: list[str]) -> object:
    """Run the command that the arguments select, and return its exit code.

    The overview bypasses cyclopts, which would import every command to list it.
    """
    if not args or args in (["--help"], ["-h"]):
        print_overview()
        return exit_codes.DONE
    if args == ["--version"]:
        print(__version__)
        return exit_codes.DONE
    try:
        command, bound, _ = app.parse_args(args, exit_on_error=False, print_error=False)
    except CycloptsError as error:
        raise PawlError(_usage_error(error)) from error
    if command.__name__ == "help_print":
        for name in SUBCOMMANDS.get(args[0], ()):
            _ = app[args[0]][name]  # cyclopts describes only the subcommands that it has loaded
    result = command(*bound.args, **bound.kwargs)
    if not isinstance(result, Coroutine):
        return result
    if args[0] == "gitops":  # These commands take an environment instead of --config.
        return run_in_loop(result, config_of(bound.args[0]))
    return run_in_loop(result, bound.arguments.get("config"))


def _usage_error(error: CycloptsError) -> str:
    """Format a command-line parsing error, with a pointer to the command's help."""
    command = " ".join(("pawl", *(error.command_chain or ())))
    message = str(error).strip()
    typed = " ".join((*(error.command_chain or ()), *(error.unused_tokens or ())[:1]))
    if typed in _INTENDED_COMMANDS:
        message = suggestion(
            t"Unknown command `{typed:raw}`. Did you mean `pawl {_INTENDED_COMMANDS[typed]:raw}`?"
        )
    elif message.startswith("Unused Tokens"):
        extra = " ".join(error.unused_tokens or ())
        message = f"`{command}` got the unexpected argument `{extra}`; is an option name missing?"
    elif message.startswith("Unknown command") and not error.command_chain:
        word = next(iter(error.unused_tokens or ()), "")
        if group := next((g for g, names in SUBCOMMANDS.items() if word in names), None):
            message = f"`{word}` is a subcommand. Did you mean `{command} {group} {word}`?"
    elif re.match(r"Unknown option\W+--(kubeconfig|context)\b", message):
        message += (
            " Commands use the cluster in pawl.yaml; create that file with "
            "`pawl init --kubeconfig FILE --context NAME`."
        )
    return f"{message}\n`{command} --help` lists the options, with examples"


def _prepare_stdout() -> None:
    """Configure standard output so that it tolerates being closed and accepts any character.

    Characters that the terminal's encoding lacks are written as backslash escapes.
    """
    if sys.stdout is None:
        sys.stdout = open(os.devnull, "w")  # noqa: SIM115
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.errors == "strict":
        sys.stdout.reconfigure(errors="backslashreplace")


def _discard_output() -> None:
    """Discard buffered output that cannot be written; Python would fail on it and exit with 120."""
    try:
        sys.stdout.flush()
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


if __name__ == "__main__":
    main()
