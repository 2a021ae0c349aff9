"""Loads pawl.yaml without the broken settings that a rollback does not need.

A deleted rule file or an expired token for the metrics server must not prolong an outage.
"""

import re
from collections.abc import Callable
from pathlib import Path

from pawl.core.adapters.config.load import load_config
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config

_OPTIONAL = re.compile(
    r"(findings\.(?:addons|owners|corrections)|policy\.packs|metrics|notifiers|web_ui|gitops"
    r"|kubespray)[.\[:]"
)
"""Matches an error in one of the settings that a rollback can omit."""


def load_essential_config(
    path: Path, *, offline: bool = False, warn: Callable[[str], None] = lambda _: None
) -> Config:
    """Load a pawl.yaml like `load_config`, but omit each optional setting that has an error.

    Raises:
        ConfigError: Another setting is invalid.
    """
    omitted: set[str] = set()
    while True:
        try:
            return load_config(path, offline=offline, omitted=omitted)
        except ConfigError as error:
            found = {m[1]: problem for problem in error.problems if (m := _OPTIONAL.match(problem))}
            if found.keys() <= omitted:
                raise
            for setting, problem in found.items():
                warn(f"pawl ignores `{setting}`, which has an error: {problem}")
            omitted.update(found)
