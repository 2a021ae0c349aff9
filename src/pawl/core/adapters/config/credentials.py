"""Validates the keys, certificates and known_hosts files that pawl.yaml refers to.

Incorrect paths are reported by other checks. This module opens each existing file the way pawl will
use it. A passphrase-protected key or a mismatched certificate is therefore reported as a
configuration error, instead of failing later while pawl reads the cluster.
"""

import os
import ssl
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

lazy import asyncssh

from pawl.core import user_files
from pawl.core.adapters.config import semantics
from pawl.core.adapters.config.semantics import resolve_path
from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.tls import expiry_problem
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import ConfigError


def problems_of(data: Mapping[str, Any], base: Path) -> Iterator[str]:
    """Yield an error message for each unusable credential file. Missing files are skipped."""
    ssh = _existing_files(data, "ssh", base)
    if key := ssh.get("key"):
        yield from _ssh_key_problems(key)
    if known := ssh.get("known_hosts"):
        yield from _known_hosts_problems(known)
    if kubeconfig := _existing_files(data, "api", base).get("kubeconfig"):
        yield from _kubeconfig_problems(kubeconfig)
    for section in ("etcd", "metrics"):
        files = _existing_files(data, section, base)
        if ca := files.get("ca"):
            yield from _ca_problems(f"{section}.ca", ca)
        if "cert" in files and "key" in files:
            yield from _key_pair_problems(section, files["cert"], files["key"])


def _existing_files(data: Mapping[str, Any], name: str, base: Path) -> dict[str, Path]:
    """Return the existing credential files of a pawl.yaml section, by setting name."""
    paths = {
        key: resolve_path(base, given)
        for key in ("key", "known_hosts", "ca", "cert", "kubeconfig")
        if isinstance(given := semantics.section(data, name).get(key), str) and given
    }
    return {key: path for key, path in paths.items() if path.is_file()}


def _ssh_key_problems(path: Path) -> Iterator[str]:
    try:
        asyncssh.read_private_key(path)
    except asyncssh.KeyEncryptionError:
        yield from _passphrase_problems(path)
    except asyncssh.KeyImportError as error:
        if "assphrase" in str(error):
            yield from _passphrase_problems(path)
        else:
            yield (
                f"ssh.key: {path} is not an SSH private key ({error}); specify the private key, "
                "not the .pub file"
            )
    except OSError as error:
        yield f"ssh.key: {path} cannot be read: {error.strerror}"


def _passphrase_problems(path: Path) -> Iterator[str]:
    if not os.environ.get("SSH_AUTH_SOCK"):
        yield (
            suggestion(
                t"ssh.key: {path} is protected by a passphrase, and no SSH agent is running; "
                t"start ssh-agent and run `ssh-add {path}`"
            )
        )


def _known_hosts_problems(path: Path) -> Iterator[str]:
    try:
        asyncssh.read_known_hosts(str(path))
    except (ValueError, OSError) as error:
        yield (
            f"ssh.known_hosts: {path} is not a valid known_hosts file ({error}); populate it with "
            "`ssh-keyscan HOST` and verify the keys"
        )


def _kubeconfig_problems(path: Path) -> Iterator[str]:
    try:
        current_context(path).tls()
    except ConfigError as error:
        yield from (f"api.kubeconfig: {path} {problem}" for problem in error.problems)


def _ca_problems(where: str, path: Path) -> Iterator[str]:
    try:
        ssl.create_default_context(cafile=str(path))
    except (ssl.SSLError, OSError) as error:
        yield f"{where}: {path} contains no certificate ({_openssl_reason(error)}); use a PEM file"


def _key_pair_problems(section: str, cert: Path, key: Path) -> Iterator[str]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # the default context loads all CAs: 50 ms
    try:
        context.load_cert_chain(cert, key, password=_no_passphrase)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            yield (
                f"{section}.key: {key} does not match the certificate {cert}; specify the "
                "matching key"
            )
        else:
            yield (
                f"{section}.cert: {cert} and {key} are not a certificate and an unencrypted "
                f"private key ({_openssl_reason(error)}); specify PEM files"
            )
    except OSError as error:
        yield f"{section}.cert: {cert} or {key} cannot be read: {error.strerror}"
    else:
        if why := expiry_problem(user_files.read_text(cert, errors="replace")):
            yield f"{section}.cert: {cert} {why}"


def _no_passphrase() -> str:
    """Return an empty passphrase, so that OpenSSL does not prompt on the terminal."""
    return ""


def _openssl_reason(error: OSError) -> str:
    """Return OpenSSL's error reason in plain words. It gives none for a file that is not PEM."""
    reason = getattr(error, "reason", None) or "not PEM"
    return str(reason).replace("_", " ").lower()
