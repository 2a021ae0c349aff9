"""Creates a temporary CA and loopback certificates that real binaries accept."""

import base64
import datetime
import ipaddress
from pathlib import Path

import asyncssh
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

KUBECONFIG = """\
current-context: t
contexts: [{name: t, context: {cluster: t, user: t}}]
clusters: [{name: t, cluster: {server: "https://198.18.0.2:6443", certificate-authority: ca.crt}}]
users: [{name: t, user: {token: t}}]
"""
CONFIG = """\
cluster: test
hosts:
- {name: etcd-1, address: 198.18.0.21, roles: [etcd]}
- {name: cp-1, address: 198.18.0.51, roles: [control-plane]}
ssh: {key: key, known_hosts: known_hosts}
etcd: {ca: ca.crt, cert: etcd.crt, key: etcd.key}
api: {endpoint: "https://198.18.0.51:6443", kubeconfig: kubeconfig}
"""
"""A pawl.yaml that refers to the files that `credentials` creates."""


def credentials(directory: Path) -> None:
    """Create valid versions of the credential files that a pawl.yaml refers to.

    The files are `key` and `known_hosts` for SSH, `ca.crt`, `etcd.crt`, `etcd.key` and
    `kubeconfig`.
    """
    for name in ("known_hosts", "kubeconfig"):
        (directory / name).touch(mode=0o600)
    (directory / "kubeconfig").write_text(KUBECONFIG)
    asyncssh.generate_private_key("ssh-ed25519").write_private_key(directory / "key")
    (directory / "key").chmod(0o600)
    Authority(directory).issue("etcd")


LOOPBACK = range(1, 9)


class Authority:
    """A CA that signs server and client certificates for 127.0.0.1 to 127.0.0.8."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "test-ca")])
        certificate = self._builder(self._name, self._key.public_key(), days=30).add_extension(
            x509.BasicConstraints(ca=True, path_length=0), critical=True
        )
        self.ca = directory / "ca.crt"
        self._write(self.ca, certificate.sign(self._key, hashes.SHA256()))

    def issue(
        self, name: str, *, organization: str = "", days: float = 30, only_for: str = ""
    ) -> tuple[Path, Path]:
        """Write `name.crt` and `name.key` (mode 0600), and return their paths.

        If `only_for` is given, the certificate is valid only for that DNS name.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        attributes = [x509.NameAttribute(NameOID.COMMON_NAME, name)]
        if organization:
            attributes.append(x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization))
        builder = (
            self._builder(x509.Name(attributes), key.public_key(), days)
            .add_extension(
                x509.ExtendedKeyUsage(
                    [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
                ),
                critical=False,
            )
            .add_extension(
                x509.SubjectAlternativeName(
                    [x509.DNSName(only_for)]
                    if only_for
                    else [
                        *(x509.IPAddress(ipaddress.ip_address(f"127.0.0.{n}")) for n in LOOPBACK),
                        x509.DNSName("localhost"),
                    ]
                ),
                critical=False,
            )
        )
        crt, key_file = self.directory / f"{name}.crt", self.directory / f"{name}.key"
        self._write(crt, builder.sign(self._key, hashes.SHA256()))
        key_file.touch(mode=0o600)
        key_file.write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.TraditionalOpenSSL,
                serialization.NoEncryption(),
            )
        )
        return crt, key_file

    def _builder(
        self, subject: x509.Name, key: ec.EllipticCurvePublicKey, days: float
    ) -> x509.CertificateBuilder:
        now = datetime.datetime.now(datetime.UTC)
        return (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - datetime.timedelta(days=max(0, -days), minutes=5))
            .not_valid_after(now + datetime.timedelta(days=days))
        )

    @staticmethod
    def _write(path: Path, certificate: x509.Certificate) -> None:
        path.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))


class Credential:
    """A private key and a certificate that expires in `days` days and is valid for `lifetime`
    days."""

    def __init__(
        self, name: str, issuer: Credential | None = None, days: int = 300, lifetime: int = 365
    ) -> None:
        self.private = ec.generate_private_key(ec.SECP256R1())
        self.name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        end, signer = (
            datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days),
            issuer or self,
        )
        start = end - datetime.timedelta(days=lifetime)
        builder = x509.CertificateBuilder(
            signer.name, self.name, self.private.public_key(), 1, start, end
        )
        pem = serialization.Encoding.PEM
        self.certificate = builder.sign(signer.private, hashes.SHA256()).public_bytes(pem).decode()
        self.key = self.private.private_bytes(
            pem, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
        ).decode()
        self.both = self.certificate + self.key


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
