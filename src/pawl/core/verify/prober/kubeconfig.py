"""Parse a kubeconfig file, for both pawl's Kubernetes client and the prober.

The credentials give full access to the cluster, so they are sent only to a server with a verified
certificate. Verification uses the kubeconfig's CA, or the system trust store if none is set.
"""

from __future__ import annotations

import base64
import os
import ssl
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

import msgspec
import yaml

from pawl.core.model.errors import ConfigError

T = TypeVar("T")


class _Section(msgspec.Struct, frozen=True, kw_only=True, rename="kebab"):
    """Base class for kubeconfig sections. Fields that pawl does not use are ignored."""


class Variable(_Section, frozen=True, kw_only=True):
    """An environment variable for an exec credential plugin."""

    name: str
    value: str


class Plugin(_Section, frozen=True, kw_only=True, rename="camel"):
    """An exec credential plugin: a command that returns credentials."""

    api_version: str
    command: str
    args: tuple[str, ...] | None = None
    env: tuple[Variable, ...] | None = None
    interactive_mode: str = "IfAvailable"
    provide_cluster_info: bool = False


class Extension(_Section, frozen=True, kw_only=True):
    """A kubeconfig extension, in which other tools store their own data."""

    name: str
    extension: Any = None


class Cluster(_Section, frozen=True, kw_only=True):
    """The API server address and TLS settings of a kubeconfig cluster.

    If `tls_server_name` is set, the certificate is verified against it instead of the address.
    """

    server: str
    certificate_authority: str | None = None
    certificate_authority_data: str | None = None
    insecure_skip_tls_verify: bool = False
    tls_server_name: str | None = None
    proxy_url: str | None = None
    extensions: tuple[Extension, ...] | None = None


class User(_Section, frozen=True, kw_only=True):
    """The credentials and impersonation settings of a kubeconfig user."""

    client_certificate: str | None = None
    client_certificate_data: str | None = None
    client_key: str | None = None
    client_key_data: str | None = None
    token: str | None = None
    token_file: str | None = msgspec.field(name="tokenFile", default=None)
    username: str | None = None
    password: str | None = None
    exec: Plugin | None = None
    auth_provider: dict[str, Any] | None = None
    acts_as: str | None = msgspec.field(name="as", default=None)
    as_uid: str | None = None
    as_groups: tuple[str, ...] | None = None
    as_user_extra: dict[str, tuple[str, ...]] | None = None


class Context(msgspec.Struct, frozen=True, kw_only=True):
    """The current context of the kubeconfig at `path`, with its cluster and user resolved."""

    path: Path
    cluster_name: str
    cluster: Cluster
    user: User

    def read(self, name: str) -> str:
        """Read a file referenced by the kubeconfig, resolving paths relative to the kubeconfig."""
        return (self.path.parent / Path(name)).read_text()

    def token(self) -> str:
        """Return the bearer token, or "". A token file is reread each time because it can
        rotate."""
        return (
            self.read(self.user.token_file) if self.user.token_file else self.user.token or ""
        ).strip()

    def proxy(self) -> str | None:
        """Return the cluster's HTTP proxy URL, if any. Raise `ConfigError` for other proxy
        types."""
        url = self.cluster.proxy_url or None
        if url and not url.lower().startswith(("http://", "https://")):
            raise kubeconfig_error(
                self.path,
                "its cluster's `proxy-url` must start with http:// or https://, because pawl "
                "supports only HTTP proxies. Set `ssh.forward: true` in pawl.yaml to reach the "
                "API over SSH, or use a kubeconfig without a proxy",
            )
        return url

    def authority(self) -> str:
        """Return the cluster's CA bundle as PEM, or "" if the kubeconfig has none.

        Raises:
            OSError: The CA file cannot be read.
            ValueError: The inline CA data cannot be decoded.
        """
        cluster = self.cluster
        return self._pem(cluster.certificate_authority_data, cluster.certificate_authority)

    def tls(self) -> ssl.SSLContext:
        """Build a TLS context that verifies the server and presents the client certificate, if any.

        Raises:
            ConfigError: A certificate is unreadable, invalid or expired.
        """
        user = self.user
        try:
            context = ssl.create_default_context(cadata=self.authority() or None)
            context.minimum_version = ssl.TLSVersion.TLSv1_2
            certificate = self._pem(user.client_certificate_data, user.client_certificate)
            if certificate:
                key = self._pem(user.client_key_data, user.client_key)
                _load_chain(context, f"{certificate}\n{key}\n")
                if why := expiry_problem(certificate):
                    raise ValueError(f"its client certificate {why}")
        except (OSError, ValueError) as error:
            raise kubeconfig_error(self.path, error) from error
        return context

    def _pem(self, data: str | None, name: str | None) -> str:
        if data:
            return base64.b64decode(data).decode()
        return self.read(name) if name else ""


def current_context(path: Path, override: str = "") -> Context:
    """Load a kubeconfig's current context, or `override`. Raise `ConfigError` if unusable."""
    try:
        document = yaml.load(path.read_bytes(), getattr(yaml, "CSafeLoader", yaml.SafeLoader))
        context_name = override or document["current-context"]
        context = _find_entry(document, "contexts", context_name, dict[str, Any])
        found = Context(
            path=path,
            cluster_name=context["cluster"],
            cluster=_find_entry(document, "clusters", context["cluster"], Cluster),
            user=_find_entry(document, "users", context["user"], User),
        )
    except OSError as error:
        raise kubeconfig_error(path, error) from error
    except (KeyError, TypeError, AttributeError, yaml.YAMLError) as error:
        problem = "is not a valid kubeconfig: see `kubectl config view`"
        raise ConfigError(str(path), [problem]) from error
    except ValueError as error:
        raise kubeconfig_error(path, error) from error
    if found.cluster.insecure_skip_tls_verify:
        raise kubeconfig_error(
            path,
            f"the cluster of its context {context_name} has `insecure-skip-tls-verify: true`, "
            "and pawl does not send administrator credentials to an unverified server. Remove the "
            "setting and add the cluster's CA (`certificate-authority-data`)",
        )
    return found


def _find_entry(document: dict[str, Any], group: str, name: str, kind: type[T]) -> T:
    """Return the named entry from a kubeconfig's `contexts`, `clusters` or `users` list."""
    for entry in document[group]:
        if entry["name"] == name:
            return msgspec.convert(entry[group.removesuffix("s")], kind)
    raise ValueError(f"it has no {group.removesuffix('s')} {name!r}")


def kubeconfig_error(kubeconfig: Path, why: object) -> ConfigError:
    return ConfigError(
        str(kubeconfig), [f"cannot be used as a kubeconfig: {why}; see `kubectl config`"]
    )


@dataclass(frozen=True)
class ApiAccess:
    """The address and credentials that the prober uses for the load-balanced API endpoint."""

    host: str
    port: int
    server_name: str
    context: ssl.SSLContext
    token: Callable[[], str] = str
    """Returns the current bearer token, or "" if a client certificate is used."""

    @property
    def headers(self) -> dict[str, str]:
        """Return the HTTP authentication headers."""
        token = self.token()
        return {"authorization": f"Bearer {token}"} if token else {}


def load(path: Path, endpoint: str) -> ApiAccess:
    """Load the prober's credentials for the API at `endpoint` (host:port or URL).

    Exec plugins are rejected, because the prober must not run commands and its credentials must
    stay valid while API servers are replaced. Proxies are rejected, because their failures would be
    measured as cluster downtime.
    """
    kube_context = current_context(path)
    context = kube_context.tls()
    context.set_alpn_protocols(["h2"])
    by_token = not (
        kube_context.user.client_certificate_data or kube_context.user.client_certificate
    )
    if why := _unsupported_reason(kube_context, by_token):
        raise ConfigError(str(path), [why])
    url = urlsplit(endpoint if "//" in endpoint else f"https://{endpoint}")
    if url.scheme != "https" or not url.hostname:
        raise ConfigError("api.endpoint", [f"{endpoint!r} is not an https address"])
    return ApiAccess(
        url.hostname,
        url.port or 443,
        kube_context.cluster.tls_server_name or url.hostname,
        context,
        kube_context.token if by_token else str,
    )


def _unsupported_reason(kube_context: Context, by_token: bool) -> str | None:
    """Return why the prober cannot use a kubeconfig and how to fix it, or None if it can."""
    user = kube_context.user
    if kube_context.cluster.proxy_url:
        return "the prober does not support `proxy-url`: use a kubeconfig without it"
    if user.acts_as:
        return (
            f"its user impersonates {user.acts_as} (`as`), which the prober does not support: "
            "use a kubeconfig without impersonation"
        )
    try:
        if not by_token or kube_context.token():
            return None
    except OSError as error:
        raise kubeconfig_error(kube_context.path, error) from error
    how = f"uses the exec plugin {user.exec.command}" if user.exec else "has no credentials"
    return (
        f"its user {how}, and the prober needs static credentials: use a kubeconfig with a client "
        "certificate, or with a token that is valid for the whole run (see `kubectl create token`)"
    )


def etcd_context(ca: Path, certificate: Path, key: Path) -> ssl.SSLContext:
    """Build the mTLS context for etcd. Raise `ConfigError` if a file is missing or invalid."""
    files = ", ".join(map(str, (ca, certificate, key)))
    try:
        context = ssl.create_default_context(cafile=str(ca))
        context.load_cert_chain(str(certificate), str(key), password=_no_passphrase)
    except OSError as error:
        why = error.strerror or str(error)
        raise ConfigError("pawl.yaml", [f"etcd: {files} cannot be used: {why}"]) from error
    return context


def expiry_problem(certificate: str) -> str | None:
    """Return a message if the first certificate in a PEM bundle has expired, otherwise None."""
    from cryptography import x509  # slow to import, and only needed to connect

    end = x509.load_pem_x509_certificate(certificate.encode()).not_valid_after_utc
    if end > datetime.now(UTC):
        return None
    return f"expired on {end:%Y-%m-%d}: renew it, or use another"


def _load_chain(context: ssl.SSLContext, pem: str) -> None:
    """Load a certificate and its key from memory into a TLS context.

    OpenSSL only reads files, so this uses an anonymous memfd on Linux and a short-lived temporary
    file, readable only by its owner, elsewhere.
    """
    if hasattr(os, "memfd_create"):
        with open(os.memfd_create("pawl-credential", os.MFD_CLOEXEC), "w") as file:
            file.write(pem)
            file.flush()
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password=_no_passphrase)
        return
    with tempfile.NamedTemporaryFile("w") as named:
        named.write(pem)
        named.flush()
        context.load_cert_chain(named.name, password=_no_passphrase)


def _no_passphrase() -> str:
    """Return an empty passphrase, so that OpenSSL does not prompt on the terminal."""
    return ""
