"""Verify the keyless cosign signatures of the Kubernetes release process.

Each binary is published with `NAME.sig`, a signature of its SHA-256, and `NAME.cert`, the
certificate of the signing key. Sigstore's CA issues such a certificate, valid for a few minutes, to
a signer who has authenticated with an identity provider (the issuer). The identity, issuer and file
names are from https://kubernetes.io/docs/tasks/administer-cluster/verify-signed-artifacts/. The
encodings are those that sigs.k8s.io/release-sdk writes (v0.13.1, sign/file.go).

Verification proves that the CA issued a certificate to that identity and that its key signed the
file. It does not prove that the certificate was valid at signing time or that the signature is in
Sigstore's transparency log, because both checks need that log. The sigstore library (4.5) cannot be
used, because it requires a bundle with the log entry, which is not published with the binaries.
"""

import base64
import binascii
from importlib import resources

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, utils
from cryptography.x509.oid import ExtendedKeyUsageOID, ObjectIdentifier

IDENTITY = "krel-staging@k8s-releng-prod.iam.gserviceaccount.com"
ISSUER = "https://accounts.google.com"
_ISSUER_V1 = ObjectIdentifier("1.3.6.1.4.1.57264.1.1")
_ISSUER_V2 = ObjectIdentifier("1.3.6.1.4.1.57264.1.8")
"""The OIDs of the two certificate extensions that name a signer's identity provider, one as raw
text and one as a DER string (Fulcio docs/oid-info.md)."""
_UTF8 = 0x0C


class NotSigned(Exception):
    """Cosign signature verification failed. The message is a clause without a final period."""


def authorities() -> tuple[x509.Certificate, ...]:
    """Return Sigstore's CA certificates as of September 2026, in use since April 2022."""
    pem = resources.files("pawl.core.adapters.artifacts").joinpath("fulcio.pem").read_bytes()
    return tuple(x509.load_pem_x509_certificates(pem))


def check(
    sha256: str, signature: bytes, certificate: bytes, trusted: tuple[x509.Certificate, ...]
) -> None:
    """Verify that the Kubernetes release process signed a file.

    Args:
        sha256: The file's SHA-256 in hexadecimal.
        signature: The content of the `.sig` file that is published with the binary.
        certificate: The content of the `.cert` file.
        trusted: The CAs that may have issued the certificate.

    Raises:
        NotSigned: Verification failed.
    """
    try:
        pem = certificate if b"-----BEGIN" in certificate else base64.b64decode(certificate)
        leaf = x509.load_pem_x509_certificate(pem)
        raw_signature = base64.b64decode(signature, validate=False)
        issuers, names = _issuers(leaf), _names(leaf)
        allows_code_signing = ExtendedKeyUsageOID.CODE_SIGNING in _usages(leaf)
    except (ValueError, binascii.Error, x509.DuplicateExtension) as error:
        raise NotSigned(f"its certificate or signature cannot be read ({error})") from error
    if not any(_has_issued(authority, leaf) for authority in trusted):
        raise NotSigned("its certificate is not from Sigstore")
    if not allows_code_signing or names != [IDENTITY] or issuers != {ISSUER}:
        signer = ", ".join(names) or "an unknown identity"
        raise NotSigned(f"it was signed by {signer}, not by {IDENTITY}")
    key = leaf.public_key()
    if not isinstance(key, ec.EllipticCurvePublicKey):
        raise NotSigned("its certificate has an unsupported key type")
    try:
        key.verify(raw_signature, bytes.fromhex(sha256), ec.ECDSA(utils.Prehashed(hashes.SHA256())))
    except InvalidSignature as error:
        raise NotSigned("the signature does not match the file") from error


def _has_issued(authority: x509.Certificate, leaf: x509.Certificate) -> bool:
    """Return whether the CA issued the certificate during the CA's own validity period."""
    try:
        leaf.verify_directly_issued_by(authority)
    except ValueError, TypeError, InvalidSignature:
        return False
    return (
        authority.not_valid_before_utc <= leaf.not_valid_before_utc < authority.not_valid_after_utc
    )


def _names(leaf: x509.Certificate) -> list[str]:
    try:
        found = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    return [str(name.value) if isinstance(name, x509.RFC822Name) else "?" for name in found]


def _usages(leaf: x509.Certificate) -> tuple[ObjectIdentifier, ...]:
    try:
        return tuple(leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value)
    except x509.ExtensionNotFound:
        return ()


def _issuers(leaf: x509.Certificate) -> set[str]:
    """Return the identity providers that the certificate's Fulcio issuer extensions name."""
    found = set()
    for extension in leaf.extensions:
        if not isinstance(extension.value, x509.UnrecognizedExtension):
            continue
        data = extension.value.value
        if extension.oid == _ISSUER_V1:
            found.add(data.decode("utf-8", "replace"))
        elif extension.oid == _ISSUER_V2:
            short = len(data) >= 2 and data[0] == _UTF8 and data[1] == len(data) - 2 < 0x80
            found.add(data[2:].decode("utf-8", "replace") if short else "?")
    return found
