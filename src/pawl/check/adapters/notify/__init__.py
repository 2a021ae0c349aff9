"""Notifiers for generic webhooks, Slack-compatible webhooks and email."""

from pawl.check.adapters.notify.email import EmailNotifier
from pawl.check.adapters.notify.factory import build_notifiers
from pawl.check.adapters.notify.http import SlackNotifier, WebhookNotifier

__all__ = ["EmailNotifier", "SlackNotifier", "WebhookNotifier", "build_notifiers"]
