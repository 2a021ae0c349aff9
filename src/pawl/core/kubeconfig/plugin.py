"""Run exec credential plugins (client.authentication.k8s.io/v1 and v1beta1)."""

import asyncio
import base64
import logging
import os
import re
import subprocess
import sys
from datetime import datetime
from typing import Any

import msgspec

from pawl.core.kubeconfig.context import Context, Plugin
from pawl.core.kubeconfig.credential import Credential, CredentialsUnavailable
from pawl.core.model.environment import without_sudo_password
from pawl.core.model.json_input import decode_json
from pawl.core.model.redaction import REDACTED, redact_document

LOGIN_SECONDS = 600.0
"""Timeout for a plugin, which may wait for a person to log in."""
POLL_SECONDS = 0.02
MAX_OUTPUT_BYTES = 1 << 20
_JWT = re.compile(r"(?<![\w=/-])eyJ[\w-]{8,}+\.[\w.-]+")
"""Matches a JSON Web Token, unless it is part of a URL."""
EXEC_EXTENSION = "client.authentication.k8s.io/exec"
"""The kubeconfig cluster extension that is passed to a credential plugin as `config`."""


class _Status(msgspec.Struct, rename="camel"):
    token: str | None = None
    client_certificate_data: str | None = None
    client_key_data: str | None = None
    expiration_timestamp: datetime | None = None


class _ExecCredential(msgspec.Struct):
    status: _Status


async def run_plugin(context: Context, plugin: Plugin) -> Credential:
    """Run a credential plugin and return its token or client certificate.

    As with kubectl, the plugin's standard error is shown, and the plugin can read from the terminal
    if there is one. Errors never include its output, because they are written to the journal.

    Raises:
        CredentialsUnavailable: The plugin failed or timed out.
    """
    name = f"the kubeconfig's credential plugin {plugin.command}"
    remedy = "check that `kubectl get nodes` works with this kubeconfig"
    interactive = plugin.interactive_mode != "Never" and os.isatty(0)
    if plugin.interactive_mode == "Always" and not interactive:
        raise CredentialsUnavailable(
            f"{name} requires a terminal (`interactiveMode: Always`); run pawl in a terminal, or "
            "set `interactiveMode: IfAvailable`"
        )
    try:
        with _start(context, plugin, interactive=interactive) as process:
            try:
                output = await asyncio.wait_for(_read_output(process, plugin), LOGIN_SECONDS)
            finally:
                process.kill()
    except TimeoutError:
        raise CredentialsUnavailable(
            f"{name} did not finish within {LOGIN_SECONDS:g} s; {remedy}"
        ) from None
    except (OSError, ValueError) as error:
        hint = " ".join((plugin.install_hint or remedy).split())
        raise CredentialsUnavailable(f"{name} cannot be started: {error}; {hint}") from error
    # The arguments may be secrets.
    logging.getLogger("pawl.process").info("%s -> exit %d", plugin.command, process.returncode)
    if process.returncode:
        raise CredentialsUnavailable(f"{name} exited with status {process.returncode}; {remedy}")
    try:
        status = decode_json(output, _ExecCredential).status
    except ValueError:
        raise CredentialsUnavailable(f"{name} printed no ExecCredential; {remedy}") from None
    certificate, expiration = status.client_certificate_data, status.expiration_timestamp
    if not status.token and not certificate:
        raise CredentialsUnavailable(f"{name} returned no token or certificate; {remedy}")
    return Credential(
        f"Bearer {status.token.strip()}" if status.token else "",
        f"{certificate}\n{status.client_key_data or ''}\n" if certificate else "",
        expiration.timestamp() if expiration else None,
    )


def _start(context: Context, plugin: Plugin, *, interactive: bool) -> subprocess.Popen[bytes]:
    spec: dict[str, Any] = {"interactive": interactive}
    if plugin.provide_cluster_info:
        spec["cluster"] = _cluster_info(context)
    info = {"apiVersion": plugin.api_version, "kind": "ExecCredential", "spec": spec}
    environment = {
        **without_sudo_password(os.environ),
        **{e.name: e.value for e in plugin.env or ()},
    }
    environment["KUBERNETES_EXEC_INFO"] = msgspec.json.encode(info).decode()
    return subprocess.Popen(
        [plugin.command, *(plugin.args or ())],
        stdin=None if interactive else subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=environment,
        bufsize=0,
    )


async def _read_output(process: subprocess.Popen[bytes], plugin: Plugin) -> bytes:
    """Return a plugin's standard output, and copy its standard error to `sys.stderr`.

    This waits for the exit instead of EOF, because a browser that the plugin opens inherits the
    pipes. Writing to `sys.stderr` keeps the live view from overwriting a prompt.
    """
    assert process.stdout is not None
    assert process.stderr is not None
    for pipe in (process.stdout, process.stderr):
        os.set_blocking(pipe.fileno(), False)
    output = b""
    while len(output) < MAX_OUTPUT_BYTES:
        has_exited = process.poll() is not None
        output += process.stdout.read(MAX_OUTPUT_BYTES) or b""
        if prompt := process.stderr.read(MAX_OUTPUT_BYTES):
            text = _mask_secrets(prompt.decode(errors="replace"), plugin)
            print(text, end="", file=sys.stderr, flush=True)
        if has_exited:
            break
        await asyncio.sleep(POLL_SECONDS)
    return output


def _mask_secrets(text: str, plugin: Plugin) -> str:
    """Mask JWTs and the plugin's secret variables. `redact` would also mask login codes in URLs."""
    for variable in plugin.env or ():
        if redact_document({variable.name: variable.value}) == {variable.name: REDACTED}:
            text = text.replace(variable.value, REDACTED)
    return _JWT.sub(REDACTED, text)


def _cluster_info(context: Context) -> dict[str, Any]:
    """Return the cluster information for a credential plugin (`provideClusterInfo`)."""
    cluster = context.cluster
    known = {
        "server": cluster.server,
        "tls-server-name": cluster.tls_server_name,
        "certificate-authority-data": base64.b64encode(context.authority().encode()).decode(),
        "proxy-url": cluster.proxy_url,
        "config": next(
            (e.extension for e in cluster.extensions or () if e.name == EXEC_EXTENSION), None
        ),
    }
    return {key: value for key, value in known.items() if value}
