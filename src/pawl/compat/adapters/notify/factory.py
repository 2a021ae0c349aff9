"""Create the notifiers that are configured in pawl.yaml, and load their secrets."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from pawl.compat.adapters.notify.email import EmailNotifier
from pawl.compat.adapters.notify.http import SlackNotifier, WebhookNotifier
from pawl.compat.adapters.notify.secrets import secret
from pawl.compat.ports.notifier import Notifier
from pawl.model.errors import ConfigError
from pawl.model.settings.watch import NotifierConfig


def notifiers(
    configured: Sequence[NotifierConfig],
    *,
    agent: str,
    environment: Mapping[str, str] | None = None,
) -> dict[str, Notifier]:
    """Create the configured notifiers and return them by name.

    Args:
        agent: The User-Agent header for webhook requests.
        environment: The environment variables to read secrets from. Defaults to `os.environ`.

    Raises:
        ConfigError: One or more notifiers are misconfigured. The error lists all of them.
    """
    by_name: dict[str, Notifier] = {}
    problems: list[str] = []
    for config in configured:
        try:
            notifier = _one(config, agent, os.environ if environment is None else environment)
        except ConfigError as error:
            problems += [f"{config.name}: {problem}" for problem in error.problems]
        except OSError as error:
            problems.append(
                f"{config.name}: ca {config.ca} cannot be read: {error.strerror or error}"
            )
        else:
            by_name[config.name] = notifier
    if problems:
        raise ConfigError("watch.notifiers", problems)
    return by_name


def _one(one: NotifierConfig, agent: str, environment: Mapping[str, str]) -> Notifier:
    where = f"watch.notifiers: {one.name}"
    if one.kind == "email":
        missing = [k for k in ("server", "sender") if not getattr(one, k)]
        if missing:
            raise ConfigError(where, [f"{key} is missing" for key in missing])
        password = secret(one.name, "password", one.password_file, one.password_env, environment)
        if bool(one.user) != bool(password):
            raise ConfigError(
                where, ["user and password_file (or password_env) must be set together"]
            )
        return EmailNotifier(one, password)
    url = secret(one.name, "url", one.url_file, one.url_env, environment)
    if url is None:
        raise ConfigError(where, ["the webhook URL is missing; set url_file or url_env"])
    notifier_class = SlackNotifier if one.kind == "slack" else WebhookNotifier
    return notifier_class(one.name, url, timeout=one.timeout, ca=one.ca, agent=agent)
