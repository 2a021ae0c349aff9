"""Authenticates Kubernetes API requests as the kubeconfig's user.

Supports tokens, passwords, exec credential plugins that return tokens
(client.authentication.k8s.io/v1 and v1beta1), and impersonation.
"""

from __future__ import annotations

import base64
import os
import subprocess
import time
from collections.abc import AsyncGenerator, Generator
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

import anyio
import httpx2
import msgspec

from pawl.core.adapters.call_log import log_exit
from pawl.core.model.errors import Unreachable
from pawl.core.verify.prober.kubeconfig import Context, Plugin, kubeconfig_error

EXEC_SECONDS = 30.0
EXEC_EXTENSION = "client.authentication.k8s.io/exec"
"""The kubeconfig cluster extension that is passed to a credential plugin as `config`."""


class _Status(msgspec.Struct):
    token: str = ""
    expires: datetime | None = msgspec.field(name="expirationTimestamp", default=None)


class _ExecCredential(msgspec.Struct):
    status: _Status


def auth_of(context: Context) -> httpx2.Auth | None:
    """Return the authentication handler for a kubeconfig, or None if it uses only a certificate.

    Raises:
        ConfigError: The authentication method is not supported.
    """
    user = context.user
    if user.token or user.token_file:
        return TokenAuth(context)
    if user.exec:
        return ExecAuth(context, user.exec)
    if user.username and user.password:
        return httpx2.BasicAuth(user.username, user.password)
    if user.auth_provider:
        raise kubeconfig_error(
            context.path, "its user has an `auth-provider`; Kubernetes dropped these in 1.26"
        )
    return None


def impersonation_headers(context: Context) -> list[tuple[str, str]]:
    """Return the impersonation headers for a kubeconfig's user, or [] if none are configured.

    Raises:
        ConfigError: The user has `as-…` settings but no `as`.
    """
    user = context.user
    headers = [("Impersonate-Uid", user.as_uid)] if user.as_uid else []
    headers += [("Impersonate-Group", group) for group in user.as_groups or ()]
    headers += [
        (f"Impersonate-Extra-{quote(key, safe='')}", value)
        for key, values in (user.as_user_extra or {}).items()
        for value in values
    ]
    if headers and not user.acts_as:
        raise kubeconfig_error(
            context.path, "its user has `as-…` settings without a user name in `as`"
        )
    return [("Impersonate-User", user.acts_as), *headers] if user.acts_as else []


class TokenAuth(httpx2.Auth):
    """Sends the kubeconfig's bearer token, rereading it per request because token files rotate."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def auth_flow(
        self, request: httpx2.Request
    ) -> Generator[httpx2.Request, httpx2.Response, None]:
        try:
            token = self._context.token()
        except OSError as error:
            raise kubeconfig_error(self._context.path, error) from error
        request.headers["Authorization"] = f"Bearer {token}"
        yield request


class ExecAuth(httpx2.Auth):
    """Gets a bearer token from a credential plugin: initially, on expiry, and once after a 401."""

    def __init__(self, context: Context, plugin: Plugin) -> None:
        if plugin.interactive_mode == "Always":
            raise kubeconfig_error(
                context.path,
                f"its plugin {plugin.command} requires a terminal (`interactiveMode: Always`), but "
                "pawl runs unattended; use a client certificate or a token",
            )
        self._context = context
        self._plugin = plugin
        self._status: _Status | None = None

    async def async_auth_flow(
        self, request: httpx2.Request
    ) -> AsyncGenerator[httpx2.Request, httpx2.Response]:
        if self._status is None or self._is_expired(self._status):
            self._status = await self._run()
        request.headers["Authorization"] = f"Bearer {self._status.token}"
        response = yield request
        if response.status_code == 401:
            self._status = await self._run()
            request.headers["Authorization"] = f"Bearer {self._status.token}"
            yield request

    @staticmethod
    def _is_expired(status: _Status) -> bool:
        return status.expires is not None and status.expires <= datetime.now(UTC)

    async def _run(self) -> _Status:
        plugin = self._plugin
        spec: dict[str, Any] = {"interactive": False}
        if plugin.provide_cluster_info:
            spec["cluster"] = self._cluster()
        info = {"apiVersion": plugin.api_version, "kind": "ExecCredential", "spec": spec}
        environment = dict(os.environ)
        environment["KUBERNETES_EXEC_INFO"] = msgspec.json.encode(info).decode()
        environment.update((e.name, e.value) for e in plugin.env or ())
        started = time.monotonic()
        try:
            with anyio.fail_after(EXEC_SECONDS):
                result = await anyio.run_process(
                    [self._executable(), *(plugin.args or ())],
                    stdin=subprocess.DEVNULL,
                    env=environment,
                    check=False,
                )
        except (OSError, TimeoutError) as error:
            log_exit([plugin.command], None, started)
            raise Unreachable(
                f"the credential plugin {plugin.command} of the kubeconfig failed: "
                f"{str(error) or 'timed out'}"
            ) from error
        log_exit([plugin.command], result.returncode, started)  # its arguments may be secrets
        if result.returncode != 0:
            # The plugin's output may contain a token, and errors are written to the journal and
            # reports.
            raise Unreachable(
                f"the credential plugin {plugin.command} exited with status {result.returncode}; "
                "run `kubectl version` with this kubeconfig to see its output"
            )
        try:
            status = msgspec.json.decode(result.stdout, type=_ExecCredential).status
        except msgspec.DecodeError as error:
            raise Unreachable(
                f"the credential plugin {plugin.command} printed no ExecCredential"
            ) from error
        if not status.token:
            raise Unreachable(
                f"the credential plugin {plugin.command} returned no token; pawl supports only "
                "tokens from plugins, so put client certificates in the kubeconfig"
            )
        return status

    def _executable(self) -> str:
        """Return the plugin executable: a path relative to the kubeconfig, or a name in $PATH."""
        command = self._plugin.command
        return str(self._context.path.absolute().parent / command) if os.sep in command else command

    def _cluster(self) -> dict[str, Any]:
        """Return the cluster information for a credential plugin (`provideClusterInfo`)."""
        cluster = self._context.cluster
        known = {
            "server": cluster.server,
            "tls-server-name": cluster.tls_server_name,
            "certificate-authority-data": base64.b64encode(
                self._context.authority().encode()
            ).decode(),
            "proxy-url": cluster.proxy_url,
            "config": next(
                (e.extension for e in cluster.extensions or () if e.name == EXEC_EXTENSION), None
            ),
        }
        return {key: value for key, value in known.items() if value}
