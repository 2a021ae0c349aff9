"""Fetch and verify the official binaries, packages and image tags that default plans use.

    python -m tools.official_releases amd64|arm64

This needs internet access, gpgv and the docker CLI. A failed check does not stop the others.
"""

import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

import anyio

from lab.versions import CONTAINERD
from pawl.check.adapters.manifests import changelogs
from pawl.core.adapters.artifacts.catalog import Platform, expand
from pawl.core.adapters.artifacts.download import OfficialRelease
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.artifacts.source import Request, SourceUnavailable
from pawl.core.adapters.pages import fetch_page
from pawl.core.model.errors import ArtifactError, PawlError
from pawl.core.model.settings.artifacts import ArtifactsConfig, PackageFormat
from pawl.core.model.version import Version
from pawl.core.planning.plan_releases import IMAGE_NAMES, official_images
from pawl.core.ports.artifacts import ignore_progress
from pawl.core.release_data.known_problems import fixed_release
from pawl.core.release_data.store import default_release_data
from pawl.core.rules import default_etcd, etcd

Check = Callable[[Path], object]
"""A check, which receives an empty directory and raises an exception if it fails."""


def checks(architecture: str) -> dict[str, Check]:
    """Return the checks for the Kubernetes versions that upstream supports, by name."""
    data = default_release_data()
    supported = [
        r for r in data.releases if r.project == "kubernetes" and r.end_of_life > data.as_of
    ]
    newest = supported[-1]
    fetch = partial(_fetch_binaries, architecture)
    found: dict[str, Check] = {
        f"containerd {CONTAINERD}": partial(fetch, "containerd", CONTAINERD),
        "signature": partial(_verify_signature, architecture, newest.latest),
        "release notes": lambda _: changelogs.read(newest.minor, changelogs.OFFICIAL),
    }
    images: set[str] = set()
    etcd_releases = {floor.at_least for floor in etcd.rules().floors}
    for row in supported:
        release = Version.parse(row.latest)
        found[f"Kubernetes {release}"] = partial(fetch, "kubernetes", row.latest)
        for kind in ("deb", "rpm"):
            found[f"{kind} packages {release}"] = partial(
                _fetch_packages, architecture, kind, row.latest, newest.minor
            )
        for name in IMAGE_NAMES - {"etcd"}:
            images |= official_images(name, release)
        if default := default_etcd.required(data, default_etcd.DEFAULT, release.minor_line):
            etcd_releases.add(default)
    for release in sorted(fixed_release("etcd", each) for each in etcd_releases):
        found[f"etcd {release}"] = partial(fetch, "etcd", str(release))
        images |= official_images("etcd", release)
    return found | {image: partial(_inspect_image, architecture, image) for image in sorted(images)}


def _fetch_binaries(architecture: str, component: str, version: str, cache: Path) -> None:
    store = artifact_store(environment={"PAWL_CACHE": str(cache)})
    anyio.run(partial(store.artifacts.fetch, component, version, architecture=architecture))


def _verify_signature(architecture: str, version: str, directory: Path) -> None:
    """Download kubeadm as if the release data had no checksum for it."""
    source = OfficialRelease(checksums=lambda *_: None)
    request = Request(expand("kubeadm"), Version.parse(version), Platform(arch=architecture))
    method = anyio.run(source.provide, request, directory, ignore_progress)["kubeadm"].verified_by
    if "signature" not in method:
        raise ArtifactError(f"kubeadm {version} was verified only by {method}")


def _fetch_packages(
    architecture: str, kind: PackageFormat, version: str, key_minor: str, cache: Path
) -> None:
    """Fetch the packages with the key of `key_minor`, because older copies of it have expired."""
    repository = ArtifactsConfig().packages.format(minor=key_minor, format="deb")
    key = cache / "Release.key"
    key.write_bytes(fetch_page(f"{repository}/Release.key", max_bytes=1 << 16) or b"")
    config = ArtifactsConfig(package_format=kind, packages_key=str(key))
    store = artifact_store(config, kubelet="packages", environment={"PAWL_CACHE": str(cache)})
    found = anyio.run(partial(store.artifacts.fetch, "kubelet", version, architecture=architecture))
    if "not the upstream build" in found.verified_by:  # Without a key, a plan would reject them.
        raise ArtifactError(f"the packages were verified by {found.verified_by}")


def _inspect_image(architecture: str, image: str, _: Path) -> None:
    command = ("docker", "manifest", "inspect", image)
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if f'"{architecture}"' not in result.stdout:
        raise ArtifactError(result.stderr.strip() or f"there is no image for {architecture}")


def run(selected: dict[str, Check]) -> int:
    """Run the checks, print their results, and return 1 if any has failed."""
    code = 0
    for name, check in selected.items():
        with tempfile.TemporaryDirectory() as directory:
            try:
                check(Path(directory))
                print(f"ok      {name}", flush=True)
            except (PawlError, SourceUnavailable, OSError) as error:
                print(f"FAILED  {name}: {error}", flush=True)
                code = 1
    return code


if __name__ == "__main__":
    if sys.argv[1:] not in (["amd64"], ["arm64"]):
        sys.exit(__doc__)
    sys.exit(run(checks(sys.argv[1])))
