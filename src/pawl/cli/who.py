"""Who gives an order at this shell."""

from __future__ import annotations

import getpass
import os
import socket
from collections.abc import Mapping


def user() -> str:
    """Return the name of this shell's user, under sudo of the one who called that; "" where they
    have none, as in many a container."""
    try:
        return os.environ.get("SUDO_USER") or getpass.getuser()
    except (KeyError, OSError):  # the latter from Python 3.13 on
        return ""


def who() -> str:
    """Return who gives the order: the user, or their number, and the machine."""
    return f"{user() or f'uid-{os.getuid()}'}@{socket.gethostname()}"


def ci_actor(environment: Mapping[str, str]) -> str:
    """Return the authenticated user who triggered the CI job, or the local user outside of CI."""
    names = ("GITLAB_USER_LOGIN", "FORGEJO_ACTOR", "GITHUB_ACTOR")
    return next((environment[name] for name in names if environment.get(name)), None) or who()
