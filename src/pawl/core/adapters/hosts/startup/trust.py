"""Summarize certificate authorities, so that trust can be compared between hosts."""

import hashlib
from collections.abc import Sequence
from contextlib import suppress

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from pawl.core.adapters.hosts.startup.credentials import Inspector, Leaf, issuer_of
from pawl.core.model.facts.startup import Authority
from pawl.core.model.text import single_line


def fingerprint(certificate: x509.Certificate) -> str:
    """Identify a CA by its subject and key, which stay the same when it is renewed."""
    key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(certificate.subject.public_bytes() + key).hexdigest()[:16]


def authority(certificate: x509.Certificate) -> Authority:
    """Return a CA's subject and key ID, by which the certificates that it issues refer to it."""
    key_id = b""
    with suppress(x509.ExtensionNotFound, ValueError):
        extension = certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
        key_id = extension.value.digest
    return Authority(name=single_line(certificate.subject.rfc4514_string()), key_id=key_id.hex())


def unknown_issuers(inspector: Inspector, client: Leaf) -> tuple[Authority, ...]:
    """Return the issuers in a client certificate's chain, or () if one of the component's own CAs
    signed the certificate."""
    if _known_issuers(inspector, client.chain):
        return ()
    found = []
    for certificate in client.chain:
        key_id = b""
        with suppress(x509.ExtensionNotFound, ValueError):
            extension = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
            key_id = extension.value.key_identifier or b""
        name = single_line(certificate.issuer.rfc4514_string())
        found.append(Authority(name=name, key_id=key_id.hex()))
    return tuple(found)


def serving_anchors(inspector: Inspector, serving: Sequence[Leaf]) -> tuple[str, ...]:
    """Return the fingerprints of all certificates by which a client can verify this server.

    The result is empty if the issuer of a serving certificate is not among the server's CA files.
    """
    anchors: list[x509.Certificate] = []
    for leaf in serving:
        if not (issuers := _known_issuers(inspector, leaf.chain[-1:])):
            return ()
        anchors += [*leaf.chain, *issuers]
    return tuple(sorted(set(map(fingerprint, anchors))))


def _known_issuers(
    inspector: Inspector, chain: Sequence[x509.Certificate]
) -> list[x509.Certificate]:
    return [ca for _, bundle in inspector.bundles for c in chain for ca in issuer_of(c, bundle)]
