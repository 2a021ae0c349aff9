"""Build the node image, with kubelet, kubeadm, kubectl and cri-tools installed as held packages."""

import shutil
from collections.abc import Sequence
from importlib import resources
from pathlib import Path

from lab.kubeadm import packages
from lab.kubeadm.mirror import ROOT
from lab.machines import image
from lab.shell import run
from lab.store import write
from pawl.core.model.version import Minor
from pawl.core.ports.artifacts import ArtifactFile

_APT = (
    *("var/log/apt", "var/cache/apt/archives/partial", "var/lib/apt/lists/partial"),
    *("etc/apt/apt.conf.d", "etc/apt/preferences.d", "etc/apt/trusted.gpg.d"),
)
"""Directories that apt requires. They contain no files from the host."""


def build(
    cache: Path, mirror: Path, version: str, archive: Path, programs: Sequence[ArtifactFile]
) -> Path:
    """Return the node image for a Kubernetes version, building it if it is not cached.

    Packages come from the image `mirror`. `programs` are additional binaries that no package
    provides.
    """
    minor = str(Minor.parse(version))
    source = mirror / ROOT / packages.repository(minor) / "amd64"
    script = Path(str(resources.files("lab.kubeadm") / "install.sh"))
    key = (mirror / ROOT / packages.KEY).read_text()  # a rebuilt mirror has another one

    def fill(draft: Path) -> None:
        for component in image.COMPONENTS:  # these units would override the packaged ones
            (draft / f"etc/systemd/system/{component}.service").unlink(missing_ok=True)
        for directory in _APT:
            (draft / directory).mkdir(parents=True, exist_ok=True)
        for directory in ("etc/apt", "var/lib/apt/lists"):  # use only the lab's mirror
            image.hide(draft / directory)
        write(draft / packages.KEYRING.lstrip("/"), key, 0o644)
        for program in programs:
            image.link(program.path, draft / "usr/local/bin" / program.name)
        try:
            arguments = (str(draft), str(source), packages.revision(version))
            run(["unshare", "--mount", "sh", str(script), *arguments], timeout=300)
        finally:
            for left in ("mounts", "work"):
                shutil.rmtree(f"{draft}.{left}", ignore_errors=True)

    inputs = [mirror.name, key, version, script.read_text(), image.code_key(Path(__file__))]
    inputs += [f"{program.name} {program.sha256}" for program in programs]
    return image.make(cache, inputs, archive, fill)
