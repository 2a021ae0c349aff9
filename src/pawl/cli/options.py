"""Options shared by many commands, so that each has the same name and help text everywhere."""

from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter

WAIVERS = ".pawl-waivers.yaml"
CONFIG = "The path of pawl.yaml. Defaults to $PAWL_CONFIG, then ./pawl.yaml."
ConfigFile = Annotated[Path | None, Parameter(name=["--config", "-c"], help=CONFIG)]
Kubeconfig = Annotated[
    Path | None, Parameter(help="Use only the Kubernetes API with this kubeconfig, not pawl.yaml.")
]
Context = Annotated[
    str, Parameter(help="Use this context of --kubeconfig, $KUBECONFIG or ~/.kube/config.")
]
Format = Literal["table", "json", "yaml"]
OUTPUT = Parameter(name=["--output", "-o"], help="The output format.")
"""The `--output` option, for commands with their own formats: `Annotated[Literal[…], OUTPUT]`."""
Output = Annotated[Format, OUTPUT]
ProgressFormat = Literal["table", "json"]
"""Output formats for a run's progress: a live view, or one JSON event per line."""
Corrections = Annotated[
    tuple[Path, ...],
    Parameter(
        name="--corrections", help="A file of release data overrides; repeatable.", negative=()
    ),
]
Waivers = Annotated[
    Path | None,
    Parameter(
        help=f"The waiver file. Defaults to the one in pawl.yaml, or {WAIVERS} if it exists."
    ),
]
SWITCH = Parameter(negative=())
"""Marks a boolean flag that is off by default and has no `--no-…` form."""


def format_default(value: object) -> str | None:
    """Format an option's default value for `--help`, or return None to hide an empty default."""
    if value is None or value is False or value == "" or value == ():
        return None
    if value is True:
        return "yes"
    if isinstance(value, tuple):
        return ", ".join(map(str, value))
    return str(value)
