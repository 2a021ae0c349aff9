"""Locates the pawl.yaml that a command uses."""

import os
from pathlib import Path

from pawl.core import user_files
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import ConfigError

VARIABLE = "PAWL_CONFIG"
DEFAULT = Path("pawl.yaml")
DEMO_HEADER = "# Written by `pawl demo`. This cluster is simulated.\n"


def find_config(given: Path | str | None) -> Path:
    """Return the configuration path: `--config`, then $PAWL_CONFIG, then ./pawl.yaml.

    Raises:
        ConfigError: The path does not exist or is a directory, or $PAWL_CONFIG selects another
            cluster in a directory that `pawl demo` created.
    """
    path = Path(given or os.environ.get(VARIABLE) or DEFAULT).absolute()
    if path.is_dir():
        raise ConfigError(str(path), ["is a directory; specify the configuration file"])
    if path.exists():
        if not given and path.resolve() != DEFAULT.resolve() and is_demo_config(DEFAULT):
            problem = suggestion(
                t"selects {path}, but the current directory contains a simulated cluster. Run "
                t"`unset {VARIABLE}` to use the simulated cluster, or pass --config FILE"
            )
            raise ConfigError(f"${VARIABLE}", [problem])
        return path.resolve()
    hint = ""
    if not given and os.environ.get(VARIABLE):
        hint = f" (set by ${VARIABLE})"
    elif not given:
        candidates = (p / DEFAULT for p in path.parent.parents)
        hint = next(
            (
                f"; a parent directory has one, so pass --config {p}"
                for p in candidates
                if p.exists()
            ),
            "",
        )
    if not hint:
        hint = f"; {'correct the path' if given else 'pass --config FILE'}, or create one with "
        hint += "`pawl init`"
    raise ConfigError(str(path), [f"no such file{hint}"])


def is_demo_config(path: Path) -> bool:
    try:
        return path.is_file() and user_files.read_text(path).startswith(DEMO_HEADER.rstrip())
    except OSError:
        return False


def find_config_if_any(given: Path | str | None) -> Path | None:
    """Return the configuration path, or None if none is specified and ./pawl.yaml is missing.

    Used by commands that also work without a cluster.
    """
    if given is None and not os.environ.get(VARIABLE) and not DEFAULT.exists():
        return None
    return find_config(given)
