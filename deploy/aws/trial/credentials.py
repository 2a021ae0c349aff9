"""The keys and certificates of a trial's cluster, which are files in its directory."""

import datetime
import json
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

_PEM = serialization.Encoding.PEM
_CA = x509.Name.from_rfc4514_string("CN=pawl-trial")
_ADMIN = x509.Name.from_rfc4514_string("CN=pawl-trial-admin,O=system:masters")


def create(directory: Path) -> None:
    """Write a CA, an administrator's certificate, and the key of the service account tokens."""
    ca_key, admin_key = _new_key(directory / "ca.key"), _new_key(directory / "admin.key")
    _new_key(directory / "sa.key")
    signing = x509.KeyUsage(True, False, False, False, False, True, True, False, False)
    authority = (
        _certificate(_CA, ca_key)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(signing, critical=True)
    )
    client_use = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
    admin = _certificate(_ADMIN, admin_key).add_extension(client_use, critical=False)
    for name, unsigned in (("ca.crt", authority), ("admin.crt", admin)):
        (directory / name).write_bytes(unsigned.sign(ca_key, hashes.SHA256()).public_bytes(_PEM))


def write_kubeconfig(directory: Path, endpoint: str) -> None:
    cluster = {"server": f"https://{endpoint}:6443", "certificate-authority": "ca.crt"}
    user = {"client-certificate": "admin.crt", "client-key": "admin.key"}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "trial", "cluster": cluster}],
        "users": [{"name": "admin", "user": user}],
        "contexts": [{"name": "trial", "context": {"cluster": "trial", "user": "admin"}}],
        "current-context": "trial",
    }
    _write_private(directory / "kubeconfig", json.dumps(kubeconfig).encode())


def _new_key(path: Path) -> ec.EllipticCurvePrivateKey:
    key = ec.generate_private_key(ec.SECP256R1())
    form = serialization.PrivateFormat.TraditionalOpenSSL
    _write_private(path, key.private_bytes(_PEM, form, serialization.NoEncryption()))
    return key


def _certificate(subject: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return x509.CertificateBuilder(
        issuer_name=_CA,
        subject_name=subject,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now - datetime.timedelta(hours=1),
        not_valid_after=now + datetime.timedelta(days=365),
    ).add_extension(identifier, critical=False)


def _write_private(path: Path, content: bytes) -> None:
    path.touch(0o600)
    path.write_bytes(content)
