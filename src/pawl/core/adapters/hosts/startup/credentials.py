"""Check the certificates, keys and kubeconfigs that a component loads at startup."""

import base64
import posixpath
import re
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from cryptography.utils import CryptographyDeprecationWarning
from msgspec.structs import replace

from pawl.core.adapters.hosts.snapshot import EMPTY, File, HostSnapshot, Mode
from pawl.core.adapters.served_certificate import describe_certificate
from pawl.core.formats.host_config.static_pod import to_host_path
from pawl.core.formats.yaml_node import Node
from pawl.core.model.facts.cluster import Certificate, Expiry
from pawl.core.model.facts.startup import ProblemKind, StartupProblem
from pawl.core.model.text import single_line

_BLOCK = re.compile(rb"-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----")
_SEVERITY: tuple[Expiry, ...] = ("harmless", "degraded", "fatal")


@dataclass
class Leaf:
    """A component's own TLS certificate, followed by its intermediate CA certificates."""

    where: str
    chain: Sequence[x509.Certificate]
    expiry: Expiry = "fatal"
    rotated: bool = False
    key: str = ""
    is_renewable: bool = False


@dataclass
class Kubeconfig:
    """The current context of a kubeconfig."""

    server: str = ""
    client: Leaf | None = None
    cas: Sequence[x509.Certificate] = ()


@dataclass
class Inspector:
    """Reads the files that one component needs at startup, and collects its certificates and any
    problems that would affect a restart.

    Attributes:
        mounts: Host paths by container path for a static pod; None for a systemd unit.
        paths: The files that the component needs.
    """

    component: str
    files: HostSnapshot
    mounts: dict[str, str] | None = None
    problems: list[StartupProblem] = field(default_factory=list)
    leaves: list[Leaf] = field(default_factory=list)
    bundles: list[tuple[str, Sequence[x509.Certificate]]] = field(default_factory=list)
    server: str | None = None
    paths: set[str] = field(default_factory=set)

    def report(self, kind: ProblemKind, path: str, detail: str, warning: str = "") -> None:
        problem = StartupProblem(
            component=self.component,
            kind=kind,
            path=single_line(path),
            detail=single_line(detail),
            warning=warning,
        )
        self.problems.append(problem)

    def read(self, mode: Mode, path: str) -> File:
        """Return a file that a component needs at startup, and record a problem if it is missing.

        `path` is the path that the component uses. A file in a pod's image is not inspected.
        """
        if self.mounts is not None and path:
            path = to_host_path(path, self.mounts)
        file = self.files.get(mode, path)
        if file.ok:
            self.paths.add(path)
        elif file.status == "missing":
            self.report("missing", path, "does not exist")
        elif file.status == "directory":
            self.report("invalid", path, "is a directory")
        return file

    def document(self, mode: Mode, path: str) -> File:
        """Return a YAML file that a component needs at startup, and record a problem if it cannot
        be parsed."""
        file = self.read(mode, path)
        if error := file.yaml_error:
            self.report("invalid", file.path, error)
        return file

    def bundle(self, file: File, where: str = "") -> Sequence[x509.Certificate]:
        """Return the CA certificates in a file, and add them to the component's list of CA
        bundles."""
        if certificates := self._certificates(file, where or file.path, "CA certificate"):
            self.bundles.append((where or file.path, certificates))
        return certificates

    def private_key(self, file: File, where: str = "") -> None:
        """Record a problem if a key file does not contain a complete private key."""
        if file.ok and file.key in ("none", "truncated"):
            self.report("invalid", where or file.path, "contains no complete private key")

    def pair(
        self, certificate: File, key: File, expiry: Expiry = "fatal", where: str = ""
    ) -> Leaf | None:
        """Add a certificate to the component's list of certificates, and record a problem if the
        private key does not match it."""
        where = where or certificate.path
        chain = self._certificates(certificate, where, "certificate")
        key_where = where if "#" in key.path else key.path
        combined = key.path == certificate.path
        if not combined or (chain and key.key == "truncated"):
            self.private_key(key, key_where)
        if not chain:
            return None
        if key_differs(chain[0], key):
            other = "its private key" if key_where == where else f"the private key in {key_where}"
            self.report("invalid", where, f"contains a certificate that does not match {other}")
        self.leaves.append(Leaf(where, chain, expiry, key=key_where))
        return self.leaves[-1]

    def kubeconfig(self, path: str) -> Kubeconfig:
        """Check the cluster and user of a kubeconfig's current context, as client-go does."""
        file = self.document("yaml", path)
        document = file.document
        if not isinstance(document.value, dict):
            return Kubeconfig()
        context = _entry(document, "context", document.text("current-context"))
        cluster = _entry(document, "cluster", context.text("cluster"))
        user = _entry(document, "user", context.text("user"))
        if not cluster.text("server"):
            self.report("invalid", file.path, "has no current context with a server")
            clusters = (document.get("clusters") or EMPTY).items()
            return Kubeconfig(clusters[0].text("cluster", "server") if clusters else "")

        def source(section: Node, name: str) -> tuple[File, str]:
            if embedded := section.text(f"{name}-data").split():
                return self.files.get("pem", f"{file.path}#{embedded[0]}"), file.path
            found = self.read("pem", relative_to(path, section.text(name)))
            return found, found.path

        cas = self.bundle(*source(cluster, "certificate-authority"))
        self.read("path", relative_to(path, user.text("tokenFile")))
        certificate, where = source(user, "client-certificate")
        key, _ = source(user, "client-key")
        if certificate.path and not (user.text("client-key") or user.text("client-key-data")):
            self.report("invalid", file.path, "has a client certificate but no client key")
        return Kubeconfig(cluster.text("server"), self.pair(certificate, key, where=where), cas)

    def _certificates(self, file: File, where: str, noun: str) -> list[x509.Certificate]:
        blocks = list(_BLOCK.finditer(file.data))
        if file.ok and not any(_is_complete(block[1]) for block in blocks):
            self.report("invalid", where, f"contains no valid {noun}")
        return [parsed for block in blocks if (parsed := _parse(block[0]))]


def relative_to(file: str, path: str) -> str:
    """Resolve a path in a configuration file against that file's directory."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(file), path)) if path else ""


def certificate_facts(inspectors: Sequence[Inspector]) -> tuple[Certificate, ...]:
    """Return the certificates that a host's components depend on, without duplicates.

    Of a CA bundle, only the issuers of certificates in use and the CA that expires last are
    returned. Other expired CAs in a bundle are harmless.
    """
    in_use = [leaf.chain for i in inspectors for leaf in i.leaves if leaf.expiry != "harmless"]
    found: list[Certificate] = []
    for inspector in inspectors:
        for leaf in inspector.leaves:
            fact = partial(
                _fact, inspector.component, leaf.where, expiry=leaf.expiry, rotated=leaf.rotated
            )
            found.append(replace(fact(leaf.chain[0]), is_renewable=leaf.is_renewable))
            found += map(fact, issuer_of(leaf.chain[0], leaf.chain[1:]))
        for where, bundle in inspector.bundles:
            issuers = [ca for chain in in_use for each in chain for ca in issuer_of(each, bundle)]
            last = max(bundle, key=lambda ca: ca.not_valid_after_utc)
            found += [_fact(inspector.component, where, ca) for ca in (*issuers, last)]
    # If several components use one file, the strictest use counts.
    found.sort(key=lambda c: (_SEVERITY.index(c.expiry), c.component not in ("kubelet", "kubeadm")))
    unique = {(c.where, c.subject, c.not_after): c for c in found}
    return tuple(unique[key] for key in sorted(unique))


def _fact(
    component: str,
    where: str,
    certificate: x509.Certificate,
    expiry: Expiry = "fatal",
    rotated: bool = False,
) -> Certificate:
    found = describe_certificate(where, certificate)
    return replace(found, component=component, expiry=expiry, rotated=rotated)


def issuer_of(
    certificate: x509.Certificate, candidates: Sequence[x509.Certificate]
) -> Iterator[x509.Certificate]:
    """Yield the CA certificate that signed a certificate. If several candidates match, yield the
    one that expires last."""
    for candidate in sorted(candidates, key=lambda ca: ca.not_valid_after_utc, reverse=True):
        try:
            certificate.verify_directly_issued_by(candidate)
        except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
            continue
        yield candidate
        return


def _parse(block: bytes) -> x509.Certificate | None:
    try:
        # System bundles contain roots with serial number 0, which the library warns about.
        with warnings.catch_warnings(action="ignore", category=CryptographyDeprecationWarning):
            return x509.load_pem_x509_certificate(block)
    except ValueError, x509.InvalidVersion:
        return None


def _is_complete(body: bytes) -> bool:
    """Return whether a PEM body is one complete DER sequence. This check is lenient, because Go
    accepts certificates that `_parse` rejects."""
    try:
        der = base64.b64decode(body)
    except ValueError:
        return False
    if len(der) < 4 or der[0] != 0x30:
        return False
    header = 2 + (der[1] & 0x7F)
    return header + int.from_bytes(der[2:header]) == len(der)


def key_differs(certificate: x509.Certificate, key: File) -> bool:
    """Return whether a private key is known not to match the certificate. The result is False if
    the host has no openssl, because the keys cannot be compared."""
    try:
        return load_pem_public_key(base64.b64decode(key.key)) != certificate.public_key()
    except ValueError, UnsupportedAlgorithm:
        return False


def _entry(document: Node, kind: str, name: str) -> Node:
    """Return the cluster, user or context of a kubeconfig with that name."""
    entries = (document.get(f"{kind}s") or EMPTY).items()
    return next((e.get(kind) or EMPTY for e in entries if e.text("name") == name), EMPTY)
