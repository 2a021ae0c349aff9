"""Write OCI images as files, which `labapp mirror` serves in place of registry.k8s.io.

Each image has one layer of binaries, a configuration and a manifest. Layers are uncompressed,
because compression would take longer than it saves on a local network.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from lab.archive import layer, runtime_files
from lab.machines.go_runtime import GOGC
from lab.store import write
from pawl.core.adapters.artifacts.catalog import Platform

_KIND = "application/vnd.oci.image."
BIN = "/usr/local/bin"
_PATH = f"PATH={BIN}:/usr/sbin:/usr/bin:/sbin:/bin"
"""kubeadm's manifests refer to most binaries without a path."""


def publish(
    root: Path, image: str, files: Mapping[str, Path], entry_point: Iterable[str] = ()
) -> None:
    """Write an image, such as "etcd:3.6.8-0", under `root`.

    `files` maps paths in the image to local files. The dynamic loader and shared libraries that
    they need are added. The entry point defaults to the first file.
    """
    libraries = {str(file): file for source in files.values() for file in runtime_files(source)[1:]}
    archive = layer({path: source.read_bytes() for path, source in {**libraries, **files}.items()})
    digest = _blob(root, archive)
    configuration = {
        "architecture": Platform.here().arch,
        "os": "linux",
        "config": {"Entrypoint": list(entry_point) or [next(iter(files))], "Env": [_PATH, GOGC]},
        "rootfs": {"type": "layers", "diff_ids": [digest]},
    }
    described = json.dumps(configuration).encode()
    manifest: dict[str, Any] = {
        "schemaVersion": 2,
        "mediaType": f"{_KIND}manifest.v1+json",
        "config": _descriptor("config.v1+json", _blob(root, described), described),
        "layers": [_descriptor("layer.v1.tar", digest, archive)],
    }
    name, _, tag = image.partition(":")
    write(root / "tags" / name / tag, _blob(root, json.dumps(manifest).encode()))


def _descriptor(kind: str, digest: str, content: bytes) -> dict[str, Any]:
    return {"mediaType": _KIND + kind, "digest": digest, "size": len(content)}


def _blob(root: Path, content: bytes) -> str:
    """Store a blob under its digest and return the digest."""
    digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
    if not (root / "blobs" / digest).exists():
        write(root / "blobs" / digest, content)
    return digest


def network_tools() -> dict[str, Path]:
    """Return this host's iptables and conntrack binaries, for the kube-proxy image.

    Lab machines run the host's iptables, and kube-proxy must use the same backend. Older kube-proxy
    releases run conntrack to delete stale UDP entries.
    """
    program = Path("/usr/sbin/iptables").resolve()
    files = [Path("/usr/sbin/conntrack"), *sorted(Path("/usr/lib").glob("*/xtables/*.so"))]
    names = [f"{ip}tables{verb}" for ip in ("ip", "ip6") for verb in ("", "-save", "-restore")]
    return {str(file): file for file in files} | {f"/usr/sbin/{name}": program for name in names}
