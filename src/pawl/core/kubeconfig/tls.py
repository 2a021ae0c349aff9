"""TLS client contexts that accept the same CAs as Go clients, such as kubectl and etcdctl."""

import os
import ssl
import tempfile
from datetime import UTC, datetime
from pathlib import Path

lazy from cryptography import x509

from pawl.core.model.errors import ConfigError


def client_context(*, ca_file: Path | str = "", ca_pem: str = "") -> ssl.SSLContext:
    """Build a TLS context that verifies the server's certificate chain and host name.

    Without a CA, the context uses the system trust store.

    Raises:
        OSError: The CA is unreadable or invalid.
    """
    ca_pem = ca_pem.encode("ascii", "ignore").decode()  # a bundle may have comments in UTF-8
    context = ssl.create_default_context(cafile=ca_file or None, cadata=ca_pem or None)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # Python requires key usage and key identifier extensions, which many cluster CAs lack.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    # The cluster's CA may be an intermediate of a root that the bundle omits.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def etcd_context(ca: Path, certificate: Path, key: Path) -> ssl.SSLContext:
    """Build the mTLS context for etcd. Raise `ConfigError` if a file is missing or invalid."""
    files = ", ".join(map(str, (ca, certificate, key)))
    try:
        context = client_context(ca_file=ca)
        context.load_cert_chain(str(certificate), str(key), password=_no_passphrase)
    except OSError as error:
        why = error.strerror or str(error)
        raise ConfigError("pawl.yaml", [f"etcd: {files} cannot be used: {why}"]) from error
    return context


def expiry_problem(certificate: str) -> str | None:
    """Return a message if the first certificate in a PEM bundle has expired, otherwise None."""
    end = x509.load_pem_x509_certificate(certificate.encode()).not_valid_after_utc
    if end > datetime.now(UTC):
        return None
    return f"expired on {end:%Y-%m-%d}: renew it, or use another"


def load_key_pair(context: ssl.SSLContext, pem: str) -> None:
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
