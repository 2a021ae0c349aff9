"""Publishes Kubespray's downloads on a lab's mirror, as in an offline installation."""

import hashlib
import shutil
import tarfile
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import anyio
import yaml

from lab.artifacts import lab_store
from lab.kubeadm import registry
from lab.kubeadm.releases import CRICTL
from lab.shell import run
from lab.spec import LabSpec

_KUBERNETES = ("kubelet", "kubectl", "kubeadm")
_CONTAINERD = ("containerd", "containerd-shim-runc-v2", "ctr")
_CNI = ("bridge", "host-local", "loopback", "portmap")


def publish(root: Path, lab: LabSpec, checkout: Path) -> dict[str, Any]:
    """Write the files below the mirror's `root`, and return the variables that refer to them."""
    _publish_nginx(root / "images")
    _publish_files(root / "files", lab)
    mirror = f"http://{lab.network.mirror}"
    checksums = {
        file.name: f"sha256:{hashlib.sha256(file.read_bytes()).hexdigest()}"
        for file in (root / "files").iterdir()
    }
    source = checkout / "roles/kubespray_defaults/defaults/main/download.yml"
    defaults = yaml.safe_load(source.read_text())["downloads"]
    # Ansible renders all of `downloads` on every access, so unused entries cost minutes.
    downloads = {
        name: defaults[name]
        | {
            "url": f"{mirror}/files/{name}",
            "checksum": checksums[name],
            "dest": f"/tmp/releases/{name}.download",
        }
        for name in ("cni", "crictl", "runc", "containerd", "nerdctl")
    }
    for name in (*_KUBERNETES, "etcd"):
        version = "etcd_version" if name == "etcd" else "kube_version"
        downloads[name] = defaults[name] | {
            "url": f"{mirror}/files/{name}-{{{{ {version} }}}}",
            "checksum": f"{{{{ lab_checksums['{name}-' ~ {version}] }}}}",
        }
    return {"lab_mirror": mirror, "lab_checksums": checksums, "downloads": downloads}


def _binaries(product: str, version: str) -> dict[str, Path]:
    return {f.name: f.path for f in anyio.run(lab_store().resolver.fetch, product, version).files}


def _publish_files(directory: Path, lab: LabSpec) -> None:
    def pack(name: str, members: Mapping[str, Path], prefix: str = "") -> None:
        with tarfile.open(directory / name, "w:gz", compresslevel=0, dereference=True) as tar:
            for member, path in members.items():
                tar.add(path, prefix + member)

    directory.mkdir(exist_ok=True)
    for version in lab.releases:
        files = _binaries("kubernetes", version) | _binaries("kubeadm", version)
        for name in _KUBERNETES:
            shutil.copy(files[name], directory / f"{name}-{version}")
    for version in {lab.versions["etcd"], *lab.etcd_targets}:
        pack(f"etcd-{version}", _binaries("etcd", version), f"etcd-v{version}-linux-amd64/")
    pack("containerd", {name: Path("/usr/bin", name) for name in _CONTAINERD}, "bin/")
    pack("crictl", _binaries("crictl", CRICTL))
    pack("nerdctl", {"nerdctl": Path("/bin/true")})
    pack("cni", {name: Path("/usr/lib/cni", name) for name in _CNI})
    shutil.copy("/usr/sbin/runc", directory / "runc")


def _publish_nginx(images: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        run(["env", "-C", name, "apt-get", "download", "nginx", "libnginx-mod-stream"], timeout=300)
        for package in work.glob("*.deb"):
            run(["dpkg", "-x", str(package), name])
        (work / "empty").touch()
        files = {
            "/nginx": work / "usr/sbin/nginx",
            "/stream.so": work / "usr/lib/nginx/modules/ngx_stream_module.so",
            "/etc/passwd": Path("/usr/share/base-passwd/passwd.master"),
            "/etc/group": Path("/usr/share/base-passwd/group.master"),
            **{f"/{d}/.keep": work / "empty" for d in ("run", "var/lib/nginx", "var/log/nginx")},
        }
        command = ("/nginx", "-g", "load_module /stream.so; daemon off;")
        registry.publish(images, "library/nginx:lab", files, command)
