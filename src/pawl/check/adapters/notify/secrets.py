"""Load notifier secrets from an environment variable or from a file that only its owner can read.

Secrets are never stored in pawl.yaml, and never appear in errors, logs or events.
"""

import stat
from collections.abc import Mapping
from pathlib import Path

from pawl.core import user_files
from pawl.core.model.errors import ConfigError

_GROUP_AND_OTHER_BITS = stat.S_IRWXG | stat.S_IRWXO


class Secret:
    """A string that is redacted when it is printed or logged."""

    def __init__(self, value: str) -> None:
        self._value = value

    def reveal(self) -> str:
        return self._value

    def __repr__(self) -> str:
        return "Secret(…)"

    __str__ = __repr__


def load_url(notifier: str, file: str, variable: str, environment: Mapping[str, str]) -> Secret:
    """Load a notifier's URL from a file or an environment variable.

    Raises:
        ConfigError: Both or neither are given, or the URL is unreadable, empty or accessible to
            other users.
    """
    where = f"notifiers: {notifier}"
    if file and variable:
        raise ConfigError(where, ["set either url_file or url_env, not both"])
    if variable:
        value = environment.get(variable, "").strip()
        if not value:
            raise ConfigError(where, [f"the environment variable {variable} is not set"])
        return Secret(value)
    if not file:
        raise ConfigError(where, ["the URL is missing; set url_file or url_env"])
    path = Path(file)
    try:
        mode = path.stat().st_mode
        value = user_files.read_text(path).strip()
    except OSError as error:
        raise ConfigError(where, [f"url_file {path} cannot be read: {error.strerror}"]) from None
    if mode & _GROUP_AND_OTHER_BITS:
        raise ConfigError(
            where, [f"url_file {path} is accessible to other users; run chmod 600 {path}"]
        )
    if not value:
        raise ConfigError(where, [f"url_file {path} is empty"])
    return Secret(value)
