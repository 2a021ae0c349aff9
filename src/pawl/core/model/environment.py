"""Keep the sudo password out of the environment of child processes."""

from __future__ import annotations

from collections.abc import Mapping

SUDO_PASSWORD_VARIABLE = "PAWL_SUDO_PASSWORD"


def without_sudo_password(environment: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of the environment that can be passed to a child process."""
    return {name: value for name, value in environment.items() if name != SUDO_PASSWORD_VARIABLE}
