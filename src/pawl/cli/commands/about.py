"""`pawl version` and `pawl help`."""

from __future__ import annotations

from pawl import __version__
from pawl.cli.command_list import print_overview
from pawl.core.model.errors import PawlError


def version() -> int:
    """Print the version of pawl.

    For example:

        pawl version
    """
    print(__version__)
    return 0


def show_help(*command: str) -> int:
    """List all commands, or show the options and examples of one command.

    For example:

        pawl help
        pawl help plan
        pawl help fleet run

    Parameters
    ----------
    command
        The name of the command.
    """
    from pawl.cli.application import app

    if unused := app.parse_commands(command)[2]:
        raise PawlError(f"there is no command `{unused[0]}`; `pawl help` lists all commands")
    if command:
        app.help_print(command)
    else:
        print_overview()
    return 0
