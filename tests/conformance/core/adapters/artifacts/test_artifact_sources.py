"""Contract tests for every implementation of pawl.core.adapters.artifacts.source.

To test a new source, add a harness here. The tests must pass without changes.
"""

import hashlib
import json
import tarfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import anyio
import pytest

from lab.sources.conda import PACKAGES, CondaForge
from lab.sources.gobuild import GoModules
from pawl.core.adapters.artifacts.catalog import Platform, expand
from pawl.core.adapters.artifacts.download import OfficialRelease
from pawl.core.adapters.artifacts.identity import check_identity
from pawl.core.adapters.artifacts.local import LocalDirectory
from pawl.core.adapters.artifacts.source import Provided, Request, Source, SourceUnavailable
from pawl.core.model.errors import ArtifactError
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import ignore_progress
from pawl.core.release_data.checksums import published_releases
from support.fake_releases import (
    checksum_lookup,
    closed_port,
    publish_archive,
    publish_kubernetes,
    release_server,
    write_binaries,
    write_checksum_files,
    write_go,
)

AVAILABLE = "1.37.0"
HERE = Platform.here()
BUNDLE = expand("kubernetes")


@dataclass
class Harness:
    """Factories that put a source into each state that the contract covers."""

    name: str
    serving: Callable[[Path, ExitStack], Source]
    """Serves only kubernetes and etcd, at version `HAS`."""
    unreachable: Callable[[Path], Source]
    tampered: Callable[[Path, ExitStack], Source]
    """Serves a kubelet that does not match the published checksum."""
    has_etcd: bool = True


def local_serving(tmp: Path, _: ExitStack) -> Source:
    for component in (*BUNDLE, *expand("etcd")):
        write_binaries(tmp / component.name / AVAILABLE, component.binaries, AVAILABLE)
        write_checksum_files(tmp / component.name / AVAILABLE)
    return LocalDirectory(tmp)


def local_tampered(tmp: Path, _: ExitStack) -> Source:
    write_binaries(tmp, ["kubelet"], AVAILABLE)
    (tmp / "SHA256SUMS").write_text(f"{'0' * 64}  kubelet\n")
    return LocalDirectory(tmp)


def download_serving(tmp: Path, stack: ExitStack) -> Source:
    platform = (HERE.os, HERE.arch)
    binaries = [b for c in BUNDLE for b in c.binaries]
    checksums = checksum_lookup(
        publish_kubernetes(tmp / "k", AVAILABLE, binaries, platform),
        publish_archive(tmp / "e", "etcd", AVAILABLE, platform),
    )
    kubernetes = stack.enter_context(release_server(tmp / "k"))
    etcd = stack.enter_context(release_server(tmp / "e"))
    return OfficialRelease(
        kubernetes=kubernetes,
        etcd=etcd,
        checksums=checksums,
        origins={"kubernetes": kubernetes, "etcd": etcd},
    )


def download_unreachable(tmp: Path) -> Source:
    address = closed_port()
    return OfficialRelease(
        kubernetes=address,
        etcd=address,
        origins={"kubernetes": address, "etcd": address},
    )


def download_tampered(tmp: Path, stack: ExitStack) -> Source:
    source = download_serving(tmp, stack)
    kubelet = tmp / "k" / f"v{AVAILABLE}" / "bin" / HERE.os / HERE.arch / "kubelet"
    kubelet.write_bytes(kubelet.read_bytes() + b"one line more")
    return source


def build_serving(tmp: Path, _: ExitStack) -> Source:
    (tmp / "go").mkdir()
    return GoModules(tmp / "cache", go=str(write_go(tmp / "go", AVAILABLE)))


def build_tampered(tmp: Path, _: ExitStack) -> Source:
    (tmp / "go").mkdir()
    output = "verifying k8s.io/api@v0.37.0: checksum mismatch\nSECURITY ERROR\n"
    run = write_go(tmp / "go", AVAILABLE, settings={"list-error": output})
    return GoModules(tmp / "cache", go=str(run))


def conda_serving(tmp: Path, _: ExitStack) -> CondaForge:
    """Write a local conda channel, from which the real micromamba installs."""
    if not CondaForge().is_installed:
        pytest.skip("micromamba is not installed")
    channel = tmp / "channel" / "noarch"
    channel.mkdir(parents=True)
    index = {}
    # Only one package has 1.36.0, so that release is incomplete.
    for package, version in (
        *((p, AVAILABLE) for p in {*PACKAGES.values()}),
        ("kubernetes-node", "1.36.0"),
    ):
        content = tmp / f"{package}-{version}-0"
        binaries = [name for name in PACKAGES if PACKAGES[name] == package]
        write_binaries(content / "bin", binaries, version)
        record = {"name": package, "version": version, "build": "0", "build_number": 0}
        (content / "info").mkdir()
        (content / "info/index.json").write_text(json.dumps(record))
        (content / "info/files").write_text("".join(f"bin/{name}\n" for name in binaries))
        archive = channel / f"{content.name}.tar.bz2"
        with tarfile.open(archive, "w:bz2") as tar:
            for directory in content.iterdir():
                tar.add(directory, directory.name)
        index[archive.name] = record | {"sha256": hashlib.sha256(archive.read_bytes()).hexdigest()}
    (channel / "repodata.json").write_text(json.dumps({"packages": index}))
    return CondaForge(channel=channel.parent.as_uri())


def conda_tampered(tmp: Path, stack: ExitStack) -> Source:
    source = conda_serving(tmp, stack)
    with (tmp / f"channel/noarch/kubernetes-node-{AVAILABLE}-0.tar.bz2").open("ab") as archive:
        archive.write(b"more")
    return source


HARNESSES = (
    Harness(
        "conda-forge",
        conda_serving,
        lambda tmp: CondaForge(micromamba=str(tmp / "no-micromamba")),
        conda_tampered,
        has_etcd=False,
    ),
    Harness("local", local_serving, lambda tmp: LocalDirectory(tmp / "none"), local_tampered),
    Harness("download", download_serving, download_unreachable, download_tampered),
    Harness(
        "build",
        build_serving,
        lambda tmp: GoModules(tmp / "cache", go=str(tmp / "no-go")),
        build_tampered,
    ),
)


@pytest.fixture(
    params=[pytest.param(HARNESSES[0], marks=pytest.mark.conda), *HARNESSES[1:]],
    ids=lambda h: h.name,
)
def harness(request: pytest.FixtureRequest) -> Harness:
    return request.param


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def provide(source: Source, component: str, version: str, into: Path) -> Provided:
    into.mkdir(exist_ok=True)
    request = Request(expand(component), Version.parse(version), HERE)
    return anyio.run(source.provide, request, into, ignore_progress)


@pytest.mark.parametrize("component", ["kubernetes", "etcd", "kubelet"])
def test_source_provides_exactly_the_requested_binaries(
    harness: Harness, component: str, tmp_path: Path, stack: ExitStack
) -> None:
    source = harness.serving(tmp_path, stack)
    if component == "etcd" and not harness.has_etcd:
        with pytest.raises(SourceUnavailable, match=r"only Kubernetes and etcd 3\.4"):
            provide(source, component, AVAILABLE, tmp_path / "into")
        return
    provided = provide(source, component, AVAILABLE, tmp_path / "into")
    assert {c: set(files) for c, files in provided.items()} == {
        c.name: set(c.binaries) for c in expand(component)
    }
    for part in expand(component):
        assert provided[part.name].verified_by
        for name, path in provided[part.name].items():
            check_identity(name, path, Version.parse(AVAILABLE))


def test_source_name_matches_the_name_in_the_configuration(
    harness: Harness, tmp_path: Path, stack: ExitStack
) -> None:
    source = harness.serving(tmp_path, stack)
    assert source.name == harness.name
    assert source.location


def test_source_is_unavailable_for_a_missing_version(
    harness: Harness, tmp_path: Path, stack: ExitStack
) -> None:
    source = harness.serving(tmp_path, stack)
    with pytest.raises(SourceUnavailable, match=r"9\.9\.9"):
        provide(source, "kubelet", "9.9.9", tmp_path / "into")


def test_unreachable_source_is_unavailable(harness: Harness, tmp_path: Path) -> None:
    with pytest.raises(SourceUnavailable):
        provide(harness.unreachable(tmp_path), "kubelet", AVAILABLE, tmp_path / "into")


def test_checksum_mismatch_fails_the_fetch(
    harness: Harness, tmp_path: Path, stack: ExitStack
) -> None:
    source = harness.tampered(tmp_path, stack)
    with pytest.raises(ArtifactError, match=r"kubelet") as raised:
        provide(source, "kubelet", AVAILABLE, tmp_path / "into")
    assert "SHA-256" in str(raised.value) or "checksum" in str(raised.value)
    assert not (tmp_path / "into" / "kubelet").exists()


@pytest.mark.conda
def test_conda_forge_lists_only_complete_releases(tmp_path: Path, stack: ExitStack) -> None:
    assert anyio.run(conda_serving(tmp_path, stack).releases) == {Version.parse(AVAILABLE)}
    assert anyio.run(CondaForge(micromamba=str(tmp_path / "no-micromamba")).releases) == set()


def test_official_releases_are_listed_only_if_the_site_serves_them(
    tmp_path: Path, stack: ExitStack
) -> None:
    site = stack.enter_context(release_server(tmp_path))
    source = OfficialRelease(kubernetes=site)
    assert anyio.run(source.releases) == set()
    known_releases = published_releases("kubernetes", str(HERE))
    checksum = tmp_path / f"v{max(known_releases)}/bin/linux/{HERE.arch}/kubectl.sha256"
    checksum.parent.mkdir(parents=True)
    checksum.write_text("0" * 64)
    assert anyio.run(source.releases) == known_releases
