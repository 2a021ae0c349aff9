"""Notifiers for generic webhooks, Slack-compatible webhooks and email."""

from pawl.compat.adapters.notify.email import EmailNotifier
from pawl.compat.adapters.notify.factory import build_notifiers
from pawl.compat.adapters.notify.http import SlackNotifier, WebhookNotifier

__all__ = ["EmailNotifier", "SlackNotifier", "WebhookNotifier", "build_notifiers"]
