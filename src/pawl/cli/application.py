"""Build the `pawl` command-line application.

Subcommands are registered by import path and loaded on demand, so that one command does not import
the libraries of another.
"""

import os
import re
from pathlib import Path
from typing import get_args

from cyclopts import App, ArgumentCollection, Group, Parameter

from pawl.cli.command_list import COMMANDS, GROUPS, INTRO, NOTES
from pawl.cli.options import format_default
from pawl.core.model.errors import ConfigError
from pawl.core.model.pawl_version import __version__
from pawl.output import suggested, terminal

HUMAN_READABLE_FORMATS = ("table", "text", "md", "markdown")
"""The `--output` formats in which the user's options are added to suggested commands."""


def build() -> App:
    """Return the root application with all subcommands registered."""
    app = App(
        suppress_keyboard_interrupt=False,  # `main` prints how to continue
        name="pawl",
        version=__version__,
        help="\n\n".join((*INTRO, *NOTES)),
        default_parameter=Parameter(show_default=format_default),
        config=(_require_utf8, _require_local_paths, _remember_options),
    )
    groups = {t: Group(t, sort_key=position) for position, t in enumerate(GROUPS)}
    for position, (group, name, path, _) in enumerate(COMMANDS):
        app.command(f"pawl.cli.{path}", name=name, group=groups[group], sort_key=position)
    return app


def _require_utf8(_: App, __: tuple[str, ...], arguments: ArgumentCollection) -> None:
    """Reject arguments that are not valid UTF-8, because the journal could not store them.

    Paths of existing files are exempt.
    """
    for argument in arguments:
        for token in argument.tokens:
            if not token.value.isprintable() and not os.path.exists(token.value):
                try:
                    token.value.encode()
                except UnicodeEncodeError as error:
                    why = "is not UTF-8. Set the terminal and LANG to UTF-8, or use ASCII only"
                    raise ConfigError(argument.name, [f"{token.value!a} {why}"]) from error


def _require_local_paths(_: App, __: tuple[str, ...], arguments: ArgumentCollection) -> None:
    """Reject a URL in place of a path, because s3://bucket would become the directory ./s3:."""
    for argument in arguments:
        is_path = Path in (argument.hint, *get_args(argument.hint))
        if is_path and any(re.search("://|^[^/]+:/", token.value) for token in argument.tokens):
            raise ConfigError(argument.name, ["is a URL or a remote path; use a local path"])


def _remember_options(_: App, __: tuple[str, ...], arguments: ArgumentCollection) -> None:
    """Remember the current options, so that they can be added to the commands pawl suggests."""
    given = {a.name: a.tokens[-1] for a in arguments if a.tokens}
    files = [a.name for a in arguments if a.hint is Path]  # such as --output of `pawl init`
    switches = {token.keyword: "" for token in given.values() if token.keyword}
    suggested.remember_options(switches | {name: token.value for name, token in given.items()})
    chosen = given.get("--output")
    if chosen and "--output" not in files and chosen.value not in HUMAN_READABLE_FORMATS:
        terminal.use_verbatim_stdout()


app = build()
