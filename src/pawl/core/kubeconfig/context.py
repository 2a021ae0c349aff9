"""Parse a kubeconfig file, for both pawl's Kubernetes client and the prober.

The credentials give full access to the cluster, so they are sent only to a server with a verified
certificate. Verification uses the kubeconfig's CA, or the system trust store if none is set.
"""

import base64
import ssl
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec

from pawl.core import user_files
from pawl.core.kubeconfig.files import kubeconfig_error, merge_context
from pawl.core.kubeconfig.proxies import environment_proxy, is_valid_proxy
from pawl.core.kubeconfig.tls import client_context, expiry_problem, load_key_pair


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
    install_hint: str | None = None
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
    """The current context of the kubeconfig at `path`, in which all file paths are absolute."""

    path: Path
    cluster_name: str
    cluster: Cluster
    user_name: str
    user: User

    def token(self) -> str:
        """Return the bearer token, or "". A token file is reread each time because it can
        rotate."""
        return (
            user_files.read_text(self.user.token_file)
            if self.user.token_file
            else self.user.token or ""
        ).strip()

    def proxy(self, url: str) -> str | None:
        """Return the proxy URL for requests to `url`, from `proxy-url` or the environment.

        If kubectl reaches the cluster directly, pawl also reaches each API server directly.

        Raises:
            ConfigError: The proxy URL is invalid.
        """
        cluster = self.cluster
        try:
            proxy = cluster.proxy_url or (
                environment_proxy(cluster.server) and environment_proxy(url)
            )
            if not proxy or is_valid_proxy(proxy):
                return proxy or None
        except ValueError:  # its message may contain a password
            pass
        setting = "its `proxy-url`" if cluster.proxy_url else "$HTTPS_PROXY"
        raise kubeconfig_error(
            self.path, f"{setting} is not a valid http://, https:// or socks5:// URL"
        )

    def proxy_tls(self, proxy: str) -> ssl.SSLContext | None:
        """Return the TLS context for an HTTPS proxy, or None for other types.

        The context trusts the cluster's CA, as kubectl does, and the system trust store.
        """
        if urlsplit(proxy).scheme != "https":
            return None
        context = self.tls()
        context.load_default_certs()
        return context

    def authority(self) -> str:
        """Return the cluster's CA bundle as PEM, or "" if the kubeconfig has none.

        Raises:
            OSError: The CA file cannot be read.
            ValueError: The inline CA data cannot be decoded.
        """
        cluster = self.cluster
        return self._pem(cluster.certificate_authority_data, cluster.certificate_authority)

    def tls(self, key_pair: str = "") -> ssl.SSLContext:
        """Build a TLS context that verifies the server and presents the client certificate, if any.

        `key_pair` is a certificate and private key from a credential plugin, as PEM.

        Raises:
            ConfigError: A certificate is unreadable, invalid or expired.
        """
        user = self.user
        try:
            context = client_context(ca_pem=self.authority())
            if key_pair:
                load_key_pair(context, key_pair)
            certificate = self._pem(user.client_certificate_data, user.client_certificate)
            if certificate:
                key = self._pem(user.client_key_data, user.client_key)
                load_key_pair(context, f"{certificate}\n{key}\n")
                if why := expiry_problem(certificate):
                    raise ValueError(f"its client certificate {why}")
        except (OSError, ValueError) as error:
            raise kubeconfig_error(self.path, error) from error
        return context

    def _pem(self, data: str | None, name: str | None) -> str:
        if data:
            return base64.b64decode(data).decode()
        return user_files.read_text(name) if name else ""


def current_context(path: Path) -> Context:
    """Load a kubeconfig's current context. Raise `ConfigError` if it is unusable."""
    return parse_context(merge_context([path]), path)


def parse_context(document: dict[str, Any], path: Path) -> Context:
    """Convert a result of `merge_context`. Raise `ConfigError` if it is unusable."""
    (cluster,), (user,) = document["clusters"], document["users"]
    try:
        found = Context(
            path=path,
            cluster_name=cluster["name"],
            cluster=msgspec.convert(cluster["cluster"], Cluster),
            user_name=user["name"],
            user=msgspec.convert(user["user"], User),
        )
    except ValueError as error:
        raise kubeconfig_error(path, error) from error
    if found.cluster.insecure_skip_tls_verify:
        raise kubeconfig_error(
            path,
            f"the cluster of its context {document['current-context']} has "
            "`insecure-skip-tls-verify: true`, and pawl does not send administrator credentials to "
            "an unverified server. Remove the setting and add the cluster's CA "
            "(`certificate-authority-data`)",
        )
    return found
