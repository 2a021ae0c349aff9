"""Builds the image of the machine that replaces pkgs.k8s.io and registry.k8s.io in a lab."""

from collections.abc import Callable
from pathlib import Path

from lab.archive import labapp_binary
from lab.kubeadm import packages, registry
from lab.kubeadm.releases import COREDNS, CRICTL, PAUSE
from lab.machines import host, image
from lab.machines.go_runtime import GOGC
from lab.shell import run
from lab.spec import LabSpec
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.version import Minor
from pawl.core.ports.artifacts import Artifact

ROOT = "srv/mirror"
"""The directory that `labapp mirror` serves."""
IMAGES = f"{ROOT}/images"
_PACKAGED = ("kubelet", "kubeadm", "kubectl")


def required_artifacts(lab: LabSpec) -> list[tuple[str, str]]:
    """Return the component and version of every artifact that the lab's mirror serves."""
    etcd = dict.fromkeys((lab.versions["etcd"], *lab.etcd_targets))
    return [
        *((name, version) for version in lab.releases for name in ("kubernetes", "kubeadm")),
        *(("etcd", version) for version in etcd),
        *([("crictl", CRICTL)] if lab.crictl else []),
        ("coredns", COREDNS),
        *([("containerd", lab.containerd_target)] if lab.containerd_target else []),
    ]


def late_artifacts(lab: LabSpec) -> list[tuple[str, str]]:
    """Return the etcd releases that are added to the running mirror instead of its image.

    Only an upgrade needs them, so they can be built while the cluster starts.
    """
    targets = lab.etcd_targets if lab.layout == "kubeadm" else ()
    return [("etcd", version) for version in targets if version != lab.versions["etcd"]]


def build(cache: Path, fetch: Callable[[str, str], Artifact], lab: LabSpec, archive: Path) -> Path:
    """Return the image of the lab's mirror, building it if it is not cached.

    `fetch` returns the verified binaries of a component at a version. Raises `ArtifactError`.
    """
    late = late_artifacts(lab)
    artifacts = {key: fetch(*key) for key in required_artifacts(lab) if key not in late}
    makers = ("mirror.py", "packages.py", "registry.py", "../archive.py")
    inputs = [GOGC, PAUSE, *(image.code_key(Path(__file__).parent / name) for name in makers)]
    inputs += sorted(
        f"{a.version} {f.name} {f.sha256}" for a in artifacts.values() for f in a.files
    )
    inputs += [host.containerd_version()] if lab.containerd_target else []

    def fill(draft: Path) -> None:
        crictl = artifacts.get(("crictl", CRICTL))
        repositories: dict[str, list[packages.Binary]] = {}
        tags = {"pause": {PAUSE}, "coredns/coredns": set()}
        for version in lab.releases:
            files = (*artifacts["kubernetes", version].files, *artifacts["kubeadm", version].files)
            binaries = {file.name: file.path for file in files}
            minor = str(Minor.parse(version))
            # Upstream's repositories each have only the cri-tools of their own minor version.
            cri_tools = [("crictl", f"{minor}.0", crictl.file("crictl").path)] if crictl else []
            repository = repositories.setdefault(minor, cri_tools)
            repository += [(name, version, binaries[name]) for name in _PACKAGED]
            for name in (*CONTROL_PLANE, "kube-proxy"):
                tools = registry.network_tools() if name == "kube-proxy" else {}
                content = {f"{registry.BIN}/{name}": binaries[name], **tools}
                registry.publish(draft / IMAGES, f"{name}:v{version}", content)
            defaults = default_tags(binaries["kubeadm"], version)
            for name, needed in tags.items():
                needed.add(defaults[name])
        for minor, repository in repositories.items():
            packages.publish(draft / ROOT, minor, repository)
        for (name, _), artifact in artifacts.items():
            if name == "etcd":
                publish_etcd(draft, artifact)
            if name == "containerd":
                new = {file.name: file.path for file in artifact.files}
                old = {binary: Path("/usr/bin", binary) for binary in new}  # for rollbacks
                releases = {host.containerd_version(): old, lab.containerd_target: new}
                packages.publish_containerd(draft / ROOT, releases)
        packages.sign(draft / ROOT)
        coredns = {"/coredns": artifacts["coredns", COREDNS].file("coredns").path}
        for tag in tags["coredns/coredns"]:
            registry.publish(draft / IMAGES, f"coredns/coredns:{tag}", coredns)
        pause = {"/labapp": labapp_binary(archive)}
        for tag in tags["pause"]:
            registry.publish(draft / IMAGES, f"pause:{tag}", pause, ("/labapp", "pause"))

    return image.make(cache, inputs, archive, fill)


def default_tags(kubeadm: Path, version: str) -> dict[str, str]:
    """Return the tag of each image that a kubeadm binary installs, keyed by repository name."""
    listed = run([str(kubeadm), "config", "images", "list", f"--kubernetes-version=v{version}"])
    return dict(reference.partition("/")[2].split(":") for reference in listed.split())


def publish_etcd(machine_root: Path, etcd: Artifact) -> None:
    """Add an etcd image to the mirror whose root file system is `machine_root`."""
    content = {f"{registry.BIN}/{file.name}": file.path for file in etcd.files}
    entry_point = (f"{registry.BIN}/etcd",)
    registry.publish(machine_root / IMAGES, f"etcd:{etcd.version}-0", content, entry_point)
