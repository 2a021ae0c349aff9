"""Create the notifiers that are configured in pawl.yaml, and load their secrets."""

import os
from collections.abc import Mapping, Sequence

from pawl.check.adapters.notify.email import EmailNotifier
from pawl.check.adapters.notify.http import SlackNotifier, WebhookNotifier
from pawl.check.adapters.notify.secrets import load_url
from pawl.check.ports.notifier import Notifier
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.notifiers import NotifierConfig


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
        raise ConfigError("notifiers", problems)
    return by_name


def _build_notifier(config: NotifierConfig, agent: str, environment: Mapping[str, str]) -> Notifier:
    url = load_url(config.name, config.url_file, config.url_env, environment)
    if config.kind == "email":
        return EmailNotifier(config, url)
    notifier_class = SlackNotifier if config.kind == "slack" else WebhookNotifier
    return notifier_class(config.name, url, ca=config.ca, agent=agent)
