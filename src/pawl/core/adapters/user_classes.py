"""Load the classes that pawl.yaml names as `module:Class`."""

import os
import pkgutil
import sys
from typing import Any

from pawl.core.model.errors import ConfigError


def load_class(setting: str, name: str) -> type[Any]:
    """Import and return the class `name`, which is the value of `setting` in pawl.yaml.

    The module can be in PYTHONPATH even if Python ignores that variable, which it does when pipx
    starts it with `-E`. Those directories come last, so they cannot replace pawl's dependencies.

    Raises:
        ConfigError: The module cannot be imported, or it has no such class.
    """
    if sys.flags.ignore_environment:
        directories = os.environ.get("PYTHONPATH", "").split(os.pathsep)
        sys.path.extend(d for d in directories if d and d not in sys.path)
    try:
        found = pkgutil.resolve_name(name)
    except (ImportError, AttributeError, ValueError) as error:
        problem = f"cannot load `{name}`: {error}. Install its package, or add it to PYTHONPATH"
        raise ConfigError(setting, [problem]) from error
    if not isinstance(found, type):
        raise ConfigError(setting, [f"`{name}` is not a class; use the form module:Class"])
    return found
