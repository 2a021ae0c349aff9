"""The image of a node: kubelet, kubeadm, kubectl and cri-tools as installed and held packages."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from importlib import resources
from pathlib import Path

from pawl.lab.kubeadm import packages
from pawl.lab.kubeadm.mirror import ROOT
from pawl.lab.machines import image
from pawl.lab.shell import run
from pawl.ports.artifacts import ArtifactFile

_APT = (
    *("var/log/apt", "var/cache/apt/archives/partial", "var/lib/apt/lists/partial"),
    *("etc/apt/apt.conf.d", "etc/apt/preferences.d", "etc/apt/trusted.gpg.d"),
)
"""Directories without which apt complains. Nothing of this host's own is in them."""


def build(
    cache: Path, mirror: Path, version: str, archive: Path, programs: Sequence[ArtifactFile]
) -> Path:
    """Return the image with Kubernetes `version` from the packages in the image `mirror`, and with
    `programs` that no package has.

    It is made if the cache has none.
    """
    minor = version.rpartition(".")[0]
    source = mirror / ROOT / packages.repository(minor) / "amd64"
    script = Path(str(resources.files("pawl.lab.kubeadm") / "install.sh"))

    def fill(draft: Path) -> None:
        for component in image.COMPONENTS:  # pawl's own units would win over those of packages
            (draft / f"etc/systemd/system/{component}.service").unlink(missing_ok=True)
        for directory in _APT:
            (draft / directory).mkdir(parents=True, exist_ok=True)
        for directory in ("etc/apt", "var/lib/apt/lists"):  # the machine knows the mirror alone
            image.hide(draft / directory)
        for program in programs:
            image.link(program.path, draft / "usr/local/bin" / program.name)
        try:
            arguments = (str(draft), str(source), packages.revision(version))
            run(["unshare", "--mount", "sh", str(script), *arguments], timeout=300)
        finally:
            for left in ("mounts", "work"):
                shutil.rmtree(f"{draft}.{left}", ignore_errors=True)

    inputs = [mirror.name, version, script.read_text(), Path(__file__).read_text()]
    inputs += [f"{program.name} {program.sha256}" for program in programs]
    return image.make(cache, inputs, archive, fill)
