"""Load the classes that pawl.yaml names as `module:Class`."""

from __future__ import annotations

import pkgutil
from typing import Any

from pawl.core.model.errors import ConfigError


def load_class(setting: str, name: str) -> type[Any]:
    """Import and return the class `name`, which is the value of `setting` in pawl.yaml.

    Raises:
        ConfigError: The module cannot be imported, or it has no such class.
    """
    try:
        found = pkgutil.resolve_name(name)
    except (ImportError, AttributeError, ValueError) as error:
        problem = f"cannot load `{name}`: {error}. Install its package, or add it to PYTHONPATH"
        raise ConfigError(setting, [problem]) from error
    if not isinstance(found, type):
        raise ConfigError(setting, [f"`{name}` is not a class; use the form module:Class"])
    return found
