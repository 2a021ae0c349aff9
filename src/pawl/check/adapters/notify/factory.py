"""Create the notifiers that are configured in pawl.yaml, and load their secrets."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from pawl.check.adapters.notify.email import EmailNotifier
from pawl.check.adapters.notify.http import SlackNotifier, WebhookNotifier
from pawl.check.adapters.notify.secrets import load_secret
from pawl.check.ports.notifier import Notifier
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.watch import NotifierConfig


def build_notifiers(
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
            notifier = _build_notifier(
                config, agent, os.environ if environment is None else environment
            )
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


def _build_notifier(config: NotifierConfig, agent: str, environment: Mapping[str, str]) -> Notifier:
    where = f"watch.notifiers: {config.name}"
    if config.kind == "email":
        missing = [k for k in ("server", "sender") if not getattr(config, k)]
        if missing:
            raise ConfigError(where, [f"{key} is missing" for key in missing])
        password = load_secret(
            config.name, "password", config.password_file, config.password_env, environment
        )
        if bool(config.user) != bool(password):
            raise ConfigError(
                where, ["user and password_file (or password_env) must be set together"]
            )
        return EmailNotifier(config, password)
    url = load_secret(config.name, "url", config.url_file, config.url_env, environment)
    if url is None:
        raise ConfigError(where, ["the webhook URL is missing; set url_file or url_env"])
    notifier_class = SlackNotifier if config.kind == "slack" else WebhookNotifier
    return notifier_class(config.name, url, ca=config.ca, agent=agent)
