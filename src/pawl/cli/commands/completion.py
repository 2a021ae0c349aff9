"""`pawl completion`: print a shell completion script.

The scripts are pregenerated because shells run this command at every startup. `make pages`
regenerates them, and a test checks that they are up to date.
"""

from __future__ import annotations

import sys
from importlib import resources
from typing import Literal, get_args

Shell = Literal["bash", "zsh", "fish"]


def completion(shell: Shell, /) -> int:
    """Print the completion script of SHELL.

    For example:

        pawl completion bash > /etc/bash_completion.d/pawl
        pawl completion zsh > ~/.zfunc/_pawl
    """
    sys.stdout.write(_files().joinpath(f"pawl.{shell}").read_text())
    return 0


def _files() -> resources.abc.Traversable:
    return resources.files("pawl.cli").joinpath("completions")


def scripts() -> dict[str, str]:
    """Generate the completion script for each shell, keyed by file name."""
    from pawl.cli.application import app

    generated = {}
    for shell in get_args(Shell):
        script = app.generate_completion(shell=shell).rstrip("\n") + "\n"
        if shell == "bash":  # fall back to file name completion: `pawl lint dep<TAB>`
            script = script.replace("complete -F", "complete -o default -F")
        generated[f"pawl.{shell}"] = script
    return generated
