"""Find the certificates that kubeadm can renew without changing their issuer."""

import posixpath
from collections.abc import Sequence

from pawl.core.adapters.hosts.snapshot import HostSnapshot
from pawl.core.adapters.hosts.startup.credentials import Inspector, Leaf, issuer_of, key_differs
from pawl.core.model.facts.certificates import authorities

_UNUSED = ("/super-admin.conf", "/healthcheck-client.crt")
"""The files of kubeadm that no component reads."""


def mark(inspectors: Sequence[Inspector], kubeadm: Inspector) -> None:
    """Set `is_renewable` in the inspectors' certificates, and add the unused ones to `kubeadm`."""
    leaves = [leaf for each in inspectors for leaf in each.leaves]
    own = (leaf.where for leaf in leaves if posixpath.basename(leaf.where).startswith("apiserver"))
    for directory in sorted(set(map(posixpath.dirname, own))):
        for path, ca in authorities(directory).items():
            key = _key_of(path)
            # kubeadm replaces the key too, so neither file may be used with a third one.
            users = [leaf for leaf in leaves if path == leaf.where or key == leaf.key]
            if not users and path.endswith(_UNUSED):
                users = _read_unused(path, kubeadm.files)
                kubeadm.leaves += users
            if all((leaf.where, leaf.key) == (path, key) for leaf in users):
                for leaf in users:
                    leaf.is_renewable |= _can_sign_again(ca, leaf, kubeadm.files)


def _key_of(path: str) -> str:
    return f"{path.removesuffix('.crt')}.key" if path.endswith(".crt") else path


def _read_unused(path: str, files: HostSnapshot) -> list[Leaf]:
    """Return the certificate in a file, unless it is missing or invalid, which is harmless."""
    reader = Inspector("", files)
    if path.endswith(".crt"):
        reader.pair(reader.read("pem", path), reader.read("pem", _key_of(path)))
    else:
        reader.kubeconfig(path)
    for leaf in reader.leaves:
        leaf.expiry = "harmless"
    return [] if reader.problems else [leaf for leaf in reader.leaves if leaf.where == path]


def _can_sign_again(ca: str, leaf: Leaf, files: HostSnapshot) -> bool:
    """Return whether the first certificate in the file `ca`, which kubeadm uses, has signed a
    certificate, and has its private key on the host."""
    first = Inspector("", files).bundle(files.get("pem", ca))[:1]
    key = files.get("pem", _key_of(ca))
    has_key = key.ok and key.key not in ("none", "truncated")
    return has_key and any(not key_differs(each, key) for each in issuer_of(leaf.chain[0], first))
