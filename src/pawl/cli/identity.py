"""Identify the operator who runs a command, for the journal's audit trail."""

import getpass
import os
import socket
from collections.abc import Mapping


def current_user() -> str:
    """Return the current user's name, or the invoking user's name under sudo.

    Returns an empty string if the user has no name, which is common in containers.
    """
    try:
        return os.environ.get("SUDO_USER") or getpass.getuser()
    except OSError:
        return ""


def current_operator() -> str:
    """Return the operator's identity as user@hostname, using the UID if the user has no name."""
    return f"{current_user() or f'uid-{os.getuid()}'}@{socket.gethostname()}"


def ci_actor(environment: Mapping[str, str]) -> str:
    """Return the authenticated user who triggered the CI job, or the local user outside of CI."""
    names = ("GITLAB_USER_LOGIN", "FORGEJO_ACTOR", "GITHUB_ACTOR")
    return (
        next((environment[name] for name in names if environment.get(name)), None)
        or current_operator()
    )
