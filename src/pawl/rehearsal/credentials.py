"""Generates the keys, certificates and kubeconfigs of the sandbox. No production key is used."""

import datetime
import ipaddress

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from pawl.rehearsal.isolation import DIRECTORY

API_PORT, WEBHOOK_PORT = 6443, 9443
ADMIN = "pawl-rehearsal"
"""The user name of pawl's own requests in the sandbox."""
_SUBJECTS = {
    "ca": "CN=pawl-rehearsal-ca",
    "front-proxy": "CN=pawl-rehearsal-front-proxy",
    "server": "CN=localhost",
    "admin": f"CN={ADMIN},O=system:masters",
    "kube-controller-manager": "CN=system:kube-controller-manager",
    "kube-scheduler": "CN=system:kube-scheduler",
}
_AUTHORITIES = ("ca", "front-proxy")


def path_of(name: str) -> str:
    """Return the path of a generated file inside the sandbox."""
    return str(DIRECTORY / name)


def generate() -> dict[str, bytes]:
    """Return new credentials by file name: NAME.crt, NAME.key and the kubeconfigs NAME.conf."""
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in _SUBJECTS}
    now = datetime.datetime.now(datetime.UTC)
    loopback = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    files = {}
    for name, key in keys.items():
        issuer = name if name in _AUTHORITIES else "ca"
        certificate = (
            x509.CertificateBuilder()
            .subject_name(x509.Name.from_rfc4514_string(_SUBJECTS[name]))
            .issuer_name(x509.Name.from_rfc4514_string(_SUBJECTS[issuer]))
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - datetime.timedelta(days=1))
            .not_valid_after(now + datetime.timedelta(days=7))
            .add_extension(x509.BasicConstraints(name == issuer, None), critical=True)
            .add_extension(loopback, critical=False)
            .sign(keys[issuer], hashes.SHA256())
        )
        files[f"{name}.crt"] = certificate.public_bytes(Encoding.PEM)
        files[f"{name}.key"] = key.private_bytes(
            Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()
        )
    for name in ("kube-controller-manager", "kube-scheduler"):
        files[f"{name}.conf"] = _kubeconfig(API_PORT, name)
    files["webhook.conf"] = _kubeconfig(WEBHOOK_PORT, "server")
    return files


def _kubeconfig(port: int, user: str) -> bytes:
    cluster = {"server": f"https://127.0.0.1:{port}", "certificate-authority": path_of("ca.crt")}
    login = {"client-certificate": path_of(f"{user}.crt"), "client-key": path_of(f"{user}.key")}
    return msgspec.json.encode(
        {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "sandbox",
            "contexts": [{"name": "sandbox", "context": {"cluster": "sandbox", "user": user}}],
            "clusters": [{"name": "sandbox", "cluster": cluster}],
            "users": [{"name": user, "user": login}],
        }
    )
