"""Obtain and renew the credentials of a kubeconfig user."""

import asyncio
import base64
import time
from dataclasses import replace
from urllib.parse import quote

from pawl.core.kubeconfig.context import Context
from pawl.core.kubeconfig.credential import Credential, CredentialsUnavailable
from pawl.core.kubeconfig.files import kubeconfig_error
from pawl.core.kubeconfig.plugin import run_plugin
lazy from pawl.core.kubeconfig.oidc import oidc_credential

RETRY_SECONDS = 10.0
"""The minimum time between logins that fail or whose credentials the API server rejects."""


class Login:
    """Provides the current credential of a kubeconfig user to the tasks of one event loop.

    Concurrent requests share one login, which continues if a request is canceled.

    Args:
        context: The kubeconfig context.
        credential: The result of an earlier login, which is used until it expires.

    Raises:
        ConfigError: The user's settings are invalid.
    """

    def __init__(self, context: Context, credential: Credential | None = None) -> None:
        self.context, user = context, context.user
        if user.auth_provider and (name := user.auth_provider.get("name")) != "oidc":
            why = f"kubectl 1.26 removed its `auth-provider` {name}; use an exec plugin instead"
            raise kubeconfig_error(context.path, why)
        has_header = user.token or user.token_file or user.username
        has_certificate = user.client_certificate or user.client_certificate_data
        self._plugin = None if has_certificate else user.exec  # static credentials take precedence
        self._is_renewable = bool(self._plugin or user.auth_provider) and not has_header
        self._impersonation = _impersonation_headers(context)
        self._credential = credential
        self._attempt: asyncio.Task[Credential | CredentialsUnavailable] | None = None
        self._was_rejected = False
        self._retry_at = 0.0

    async def credential(self) -> Credential:
        """Return a valid credential, and log in first if necessary.

        Raises:
            CredentialsUnavailable: The login failed.
            ConfigError: The token file is unreadable.
        """
        if not self._is_renewable:
            return self._static_credential()
        if self._credential and not self._credential.is_expired:
            return self._credential
        if not self._attempt or (self._attempt.done() and time.monotonic() >= self._retry_at):
            self._attempt = asyncio.create_task(self._log_in())
        result = await asyncio.shield(self._attempt)
        if isinstance(result, CredentialsUnavailable):
            raise CredentialsUnavailable(str(result))
        return result

    def reject(self, credential: Credential) -> bool:
        """Discard a credential after a 401, and return whether to retry with a new one."""
        if credential is self._credential:
            if time.monotonic() < self._retry_at:
                return False
            self._credential, self._was_rejected = None, True
        return self._is_renewable

    def headers(self, credential: Credential) -> list[tuple[str, str]]:
        """Return the authentication and impersonation headers. Names may repeat."""
        value = credential.authorization
        return ([("authorization", value)] if value else []) + self._impersonation

    async def _log_in(self) -> Credential | CredentialsUnavailable:
        try:
            if self._plugin:
                credential = await run_plugin(self.context, self._plugin)
            else:
                credential = await asyncio.to_thread(
                    oidc_credential, self.context.path, self.context.user_name
                )
        except CredentialsUnavailable as error:
            self._retry_at = time.monotonic() + RETRY_SECONDS
            return error
        if credential.is_expired:  # the local clock may be wrong, so use it until a 401
            credential = replace(credential, expires=None)
        self._retry_at = time.monotonic() + RETRY_SECONDS if self._was_rejected else 0.0
        self._credential, self._attempt, self._was_rejected = credential, None, False
        return credential

    def _static_credential(self) -> Credential:
        user = self.context.user
        try:
            if token := self.context.token():
                return Credential(f"Bearer {token}")
        except OSError as error:
            raise kubeconfig_error(self.context.path, error) from error
        if user.username:
            pair = f"{user.username}:{user.password or ''}"
            return Credential(f"Basic {base64.b64encode(pair.encode()).decode()}")
        return Credential()


def _impersonation_headers(context: Context) -> list[tuple[str, str]]:
    user = context.user
    headers = [("impersonate-uid", user.as_uid)] if user.as_uid else []
    headers += [("impersonate-group", group) for group in user.as_groups or ()]
    headers += [
        (f"impersonate-extra-{quote(key, safe='')}".lower(), value)
        for key, values in (user.as_user_extra or {}).items()
        for value in values
    ]
    if headers and not user.acts_as:
        raise kubeconfig_error(
            context.path, "its user has `as-…` settings without a user name in `as`"
        )
    return [("impersonate-user", user.acts_as), *headers] if user.acts_as else []
