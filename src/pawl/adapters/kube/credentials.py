"""How a kubeconfig's user proves himself in each request: by a token, a password, or a plugin that
gives tokens (client.authentication.k8s.io/v1 and v1beta1); and as whom he acts."""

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

from pawl.adapters.call_log import log_exit
from pawl.model.errors import Unreachable
from pawl.probes.kubeconfig import Context, Plugin, unusable

EXEC_SECONDS = 30.0
FOR_PLUGINS = "client.authentication.k8s.io/exec"
"""The extension of a cluster that its plugin is given as `config`."""


class _Status(msgspec.Struct):
    token: str = ""
    expires: datetime | None = msgspec.field(name="expirationTimestamp", default=None)


class _ExecCredential(msgspec.Struct):
    status: _Status


def auth_of(context: Context) -> httpx2.Auth | None:
    """Return what signs requests, None where the client certificate alone does. Raises
    ConfigError."""
    user = context.user
    if user.token or user.token_file:
        return TokenAuth(context)
    if user.exec:
        return ExecAuth(context, user.exec)
    if user.username and user.password:
        return httpx2.BasicAuth(user.username, user.password)
    if user.auth_provider:
        raise unusable(
            context.path, "its user has an `auth-provider`; Kubernetes dropped these in 1.26"
        )
    return None


def impersonation(context: Context) -> list[tuple[str, str]]:
    """Return the headers that name whom the user acts as, [] for himself. Raises ConfigError."""
    user = context.user
    more = [("Impersonate-Uid", user.as_uid)] if user.as_uid else []
    more += [("Impersonate-Group", group) for group in user.as_groups or ()]
    more += [
        (f"Impersonate-Extra-{quote(key, safe='')}", value)
        for key, values in (user.as_user_extra or {}).items()
        for value in values
    ]
    if more and not user.acts_as:
        raise unusable(context.path, "its user has `as-…` settings without `as`, the name")
    return [("Impersonate-User", user.acts_as), *more] if user.acts_as else []


class TokenAuth(httpx2.Auth):
    """Shows the kubeconfig's token, read anew for each request: files of tokens are rewritten."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def auth_flow(
        self, request: httpx2.Request
    ) -> Generator[httpx2.Request, httpx2.Response, None]:
        try:
            token = self._context.token()
        except OSError as error:
            raise unusable(self._context.path, error) from error
        request.headers["Authorization"] = f"Bearer {token}"
        yield request


class ExecAuth(httpx2.Auth):
    """Runs the plugin when there is no token, when it has expired, and once after a 401."""

    def __init__(self, context: Context, plugin: Plugin) -> None:
        if plugin.interactive_mode == "Always":
            raise unusable(
                context.path,
                f"its plugin {plugin.command} wants somebody at the terminal (`interactiveMode: "
                "Always`), and pawl works on without; name a client certificate or a token",
            )
        self._context = context
        self._plugin = plugin
        self._status: _Status | None = None

    async def async_auth_flow(
        self, request: httpx2.Request
    ) -> AsyncGenerator[httpx2.Request, httpx2.Response]:
        if self._status is None or self._expired(self._status):
            self._status = await self._run()
        request.headers["Authorization"] = f"Bearer {self._status.token}"
        response = yield request
        if response.status_code == 401:
            self._status = await self._run()
            request.headers["Authorization"] = f"Bearer {self._status.token}"
            yield request

    @staticmethod
    def _expired(status: _Status) -> bool:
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
                done = await anyio.run_process(
                    [self._program(), *(plugin.args or ())],
                    stdin=subprocess.DEVNULL,
                    env=environment,
                    check=False,
                )
        except (OSError, TimeoutError) as error:
            log_exit([plugin.command], None, started)
            raise Unreachable(
                f"the credential plugin {plugin.command} of the kubeconfig failed: "
                f"{error or 'no answer in time'}"
            ) from error
        log_exit([plugin.command], done.returncode, started)  # its arguments may be secrets
        if done.returncode != 0:
            # What it says may hold a token, and errors go into the journal and reports.
            raise Unreachable(
                f"the credential plugin {plugin.command} ended with code {done.returncode}; "
                "`kubectl version` with this kubeconfig shows what it says"
            )
        try:
            status = msgspec.json.decode(done.stdout, type=_ExecCredential).status
        except msgspec.DecodeError as error:
            raise Unreachable(
                f"the credential plugin {plugin.command} printed no ExecCredential"
            ) from error
        if not status.token:
            raise Unreachable(
                f"the credential plugin {plugin.command} gave no token; "
                "pawl takes tokens from plugins, or certificates from the kubeconfig"
            )
        return status

    def _program(self) -> str:
        """Return what to run: a path counts from the kubeconfig's place, a name from $PATH."""
        command = self._plugin.command
        return str(self._context.path.absolute().parent / command) if os.sep in command else command

    def _cluster(self) -> dict[str, Any]:
        """Return what a plugin may know of the cluster (`provideClusterInfo`)."""
        cluster = self._context.cluster
        known = {
            "server": cluster.server,
            "tls-server-name": cluster.tls_server_name,
            "certificate-authority-data": base64.b64encode(
                self._context.authority().encode()
            ).decode(),
            "proxy-url": cluster.proxy_url,
            "config": next(
                (e.extension for e in cluster.extensions or () if e.name == FOR_PLUGINS), None
            ),
        }
        return {key: value for key, value in known.items() if value}
