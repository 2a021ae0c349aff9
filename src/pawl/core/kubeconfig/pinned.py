"""Resolve a kubeconfig's current context once, for pawl and all of its child processes."""

import copy
import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from hashlib import sha256
from pathlib import Path
from typing import Any

from pawl.core.documents.writing import dump
from pawl.core.kubeconfig.context import Context, parse_context
from pawl.core.kubeconfig.files import merge_context
from pawl.core.kubeconfig.private_files import private_directory
from pawl.core.model.environment import IN_CLUSTER

OIDC_PLUGIN_API = "client.authentication.k8s.io/v1beta1"


class PinnedKubeconfig:
    """One context of a kubeconfig, which a later `kubectl config use-context` does not change.

    As a path, this object is a private file with only that context. The file contains credentials,
    so it is not in the state directory, which CI jobs upload, and exists only once it is needed.

    Args:
        source: The operator's kubeconfig.
        endpoint: The URL at which pawl identifies the cluster, or "" for the context's server.
    """

    def __init__(self, source: Path, endpoint: str) -> None:
        self._source, self._endpoint = source, endpoint
        self._directory: Path | None = None
        self._directories = ExitStack()

    @cached_property
    def _document(self) -> dict[str, Any]:
        return merge_context([self._source])

    @cached_property
    def context(self) -> Context:
        """The context for pawl's own connections. Raises `ConfigError` if it is unusable."""
        return parse_context(self._document, self._source)

    def __fspath__(self) -> str:
        # Clusters can share a CA and credentials, so pawl may work with another cluster's context.
        return self.for_server(self._endpoint)

    def for_server(self, server: str, tls_server_name: str = "") -> str:
        """Return the path of a private file with this server, or with the context's own for "".

        The file is written again, because a child process can edit it.
        """
        if self._directory is None or not self._directory.is_dir():
            self._directory = self._directories.enter_context(private_directory("kubeconfig"))
        # A running command reads its file repeatedly, so each server has its own.
        name = sha256(f"{server} {tls_server_name}".encode()).hexdigest()[:12]
        return self._write(self._directory / name, server, tls_server_name)

    @contextmanager
    def temporary_file(self) -> Iterator[str]:
        """Yield the path of a separate copy for the prober, which reads it only at its start. The
        copy keeps the context's server, from which the prober derives the same proxy as pawl."""
        with private_directory("kubeconfig") as directory:
            yield self._write(directory / "kubeconfig", "", "")

    def close(self) -> None:
        """Delete the private files."""
        self._directories.close()

    def _write(self, path: Path, server: str, tls_server_name: str) -> str:
        document = self._child_document(server, tls_server_name)
        with tempfile.NamedTemporaryFile("w", dir=path.parent, delete=False) as file:
            file.write(dump(document))
        os.replace(file.name, path)
        return str(path)

    def _child_document(self, server: str, tls_server_name: str) -> dict[str, Any]:
        document, own = copy.deepcopy(self._document), self.context.cluster.server
        cluster = document["clusters"][0]["cluster"]
        cluster["server"] = server or own
        if tls_server_name:
            cluster["tls-server-name"] = tls_server_name
        user = document["users"][0]["user"]
        if plugin := user.get("exec"):
            # A plugin can get its token from another context, as it does when pawl runs it.
            files = os.environ.get("KUBECONFIG") or os.path.expanduser("~/.kube/config")
            paths = [os.path.abspath(name) for name in files.split(os.pathsep) if name]
            original = {k: v for k, v in os.environ.items() if k.startswith(IN_CLUSTER)}
            original["KUBECONFIG"] = os.pathsep.join(paths)
            variables = [{"name": name, "value": value} for name, value in original.items()]
            plugin["env"] = [*variables, *(plugin.get("env") or ())]
        if user.pop("auth-provider", None):
            # Helm would save a new refresh token in the copy, and invalidate the operator's token.
            module = "pawl.core.kubeconfig.oidc_plugin"
            user["exec"] = {
                "apiVersion": OIDC_PLUGIN_API,
                "command": sys.executable,
                "args": ["-P", "-m", module, str(self._source.absolute()), self.context.user_name],
            }
        return document
