"""The resolver tries sources in order, reports which one it used, and fails on a bad checksum."""

from functools import partial
from pathlib import Path

import anyio
import pytest

from lab.sources.gobuild import GoModules
from pawl.core.adapters.artifacts.cache import Cache
from pawl.core.adapters.artifacts.catalog import COMPONENTS, Platform, expand, parse_version
from pawl.core.adapters.artifacts.download import OfficialRelease
from pawl.core.adapters.artifacts.factory import artifact_store, cache_home
from pawl.core.adapters.artifacts.local import LocalDirectory
from pawl.core.adapters.artifacts.resolver import CACHE, Resolver
from pawl.core.adapters.artifacts.source import Files, Provided, Request, Source, SourceUnavailable
from pawl.core.adapters.download_retries import RetryPolicy
from pawl.core.model.errors import ArtifactError, ConfigError
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifact, ArtifactProgress, ProgressCallback
from support.fake_releases import (
    checksum_lookup,
    closed_port,
    publish_kubernetes,
    release_server,
    silent_port,
    write_binaries,
    write_checksum_files,
    write_go,
)

LOCAL_PLATFORM = Platform.here()


class ProgressLines:
    """Collects the progress lines that the user would see."""

    def __init__(self) -> None:
        self.all: list[str] = []

    def __call__(self, progress: ArtifactProgress) -> None:
        if not progress.transient:
            self.all.append(progress.text)

    @property
    def text(self) -> str:
        return "\n".join(self.all)


class FakeSource:
    """A source that provides some components and records the requests it receives."""

    def __init__(
        self, name: str, *components: str, reported_version: str = "", wait: float = 0
    ) -> None:
        self.name = name
        self.location = f"{name} shelf"
        self.requests: list[str] = []
        self.platforms: list[Platform] = []
        self._components = components
        self._reported_version = reported_version
        self._wait = wait

    async def provide(self, request: Request, into: Path, report: ProgressCallback) -> Provided:
        self.requests.append(str(request))
        self.platforms.append(request.platform)
        await anyio.sleep(self._wait)
        served = {
            c.name: Files(
                write_binaries(into, c.binaries, self._reported_version or str(request.version)),
                "test",
            )
            for c in request.components
            if c.name in self._components
        }
        if not served:
            raise SourceUnavailable("the shelf is empty")
        return served


@pytest.fixture
def cache(tmp_path: Path) -> Cache:
    return Cache(tmp_path / "cache")


def resolver(cache: Cache, *order: Source | str) -> Resolver:
    return Resolver(cache, order, max_bytes=1 << 30)


def fetch(
    r: Resolver, component: str, version: str = "1.37.0", lines: ProgressLines | None = None
) -> Artifact:
    async def run() -> Artifact:
        return await r.fetch(component, version, progress=lines or ProgressLines())

    return anyio.run(run)


def test_first_source_with_the_artifact_is_used_and_later_ones_are_skipped(
    cache: Cache, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("DEBUG", "pawl")
    first, second, third = (
        FakeSource("local"),
        FakeSource("download", "kubelet"),
        FakeSource("build", "kubelet"),
    )
    lines = ProgressLines()
    artifact = fetch(resolver(cache, first, CACHE, second, third), "kubelet", lines=lines)
    assert artifact.source == "download (download shelf)"
    assert artifact.version == Version(1, 37, 0)
    assert (len(first.requests), len(second.requests), len(third.requests)) == (1, 1, 0)
    assert lines.all == ["kubelet 1.37.0: served by download (download shelf)"]
    assert "kubelet 1.37.0: not from local: the shelf is empty" in caplog.messages


def test_second_fetch_is_served_silently_from_the_cache(cache: Cache) -> None:
    fake, lines = FakeSource("download", "kubelet"), ProgressLines()
    r = resolver(cache, CACHE, fake)
    first = fetch(r, "kubelet")
    again = fetch(r, "kubelet", lines=lines)
    assert again == first
    assert len(fake.requests) == 1
    assert lines.all == []


def test_binaries_are_fetched_per_cpu_architecture(cache: Cache) -> None:
    other = "arm64" if LOCAL_PLATFORM.arch == "amd64" else "amd64"
    fake = FakeSource("download", "kubelet")
    r = resolver(cache, CACHE, fake)
    fetch(r, "kubelet")
    anyio.run(partial(r.fetch, "kubelet", "1.37.0", architecture=other))
    assert [p.arch for p in fake.platforms] == [LOCAL_PLATFORM.arch, other]


def test_macos_workstation_fetches_linux_binaries(
    cache: Cache, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("platform.system", lambda: "Darwin")
    fake = FakeSource("download", "kubelet")
    fetch(resolver(cache, fake), "kubelet")
    assert [p.os for p in fake.platforms] == ["linux"]


def test_bundle_can_be_assembled_from_several_sources(cache: Cache) -> None:
    bundle = [c.name for c in expand("kubernetes")]
    some, rest = FakeSource("download", *bundle[:2]), FakeSource("build", *bundle)
    artifact = fetch(resolver(cache, some, rest), "kubernetes")
    assert rest.requests == [f"{', '.join(bundle[2:])} 1.37.0"]
    assert [f.name for f in artifact.files] == bundle
    assert artifact.source == "download (download shelf); build (build shelf)"


def test_corrupt_entry_is_reported_discarded_and_fetched_again(cache: Cache) -> None:
    fake, lines = FakeSource("download", "kubelet"), ProgressLines()
    path = fetch(resolver(cache, CACHE, fake), "kubelet").file("kubelet").path
    good = path.read_bytes()
    path.chmod(0o755)
    path.write_bytes(good[:-2] + b"!!")
    healed = fetch(resolver(Cache(cache.root), CACHE, fake), "kubelet", lines=lines)
    assert healed.file("kubelet").path.read_bytes() == good
    assert len(fake.requests) == 2
    assert "cached kubelet 1.37.0 is damaged" in lines.text


def test_binary_with_wrong_version_is_rejected(cache: Cache) -> None:
    wrong = FakeSource("local", "kubelet", reported_version="1.36.0")
    with pytest.raises(ArtifactError, match=r"not kubelet 1\.37\.0.*cmd/kubelet 1\.36\.0"):
        fetch(resolver(cache, wrong), "kubelet")
    assert cache.entries() == ()


def test_wrong_checksum_does_not_fall_through_to_the_next_source(
    cache: Cache, tmp_path: Path
) -> None:
    checksums = publish_kubernetes(
        tmp_path / "k", "1.37.0", ["kubelet"], (LOCAL_PLATFORM.os, LOCAL_PLATFORM.arch)
    )
    kubelet = next((tmp_path / "k").rglob("kubelet"))
    kubelet.write_text("#!/bin/sh\necho evil\n")
    build = FakeSource("build", "kubelet")
    with release_server(tmp_path / "k") as url:
        download = OfficialRelease(
            kubernetes=url,
            checksums=checksum_lookup(checksums),
        )
        with pytest.raises(ArtifactError, match="does not match the published release"):
            fetch(resolver(cache, download, build), "kubelet")
    assert build.requests == []
    assert cache.entries() == ()


def test_unreachable_source_is_skipped(cache: Cache, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("DEBUG", "pawl")
    url = closed_port()
    r = resolver(cache, CACHE, OfficialRelease(kubernetes=url), FakeSource("build", "kubelet"))
    assert fetch(r, "kubelet").source.startswith("build")
    assert f"{url} cannot be reached" in caplog.text


def test_unresponsive_source_times_out(tmp_path: Path) -> None:
    request = Request(expand("kubelet"), Version(1, 37, 0), LOCAL_PLATFORM)
    with silent_port() as url:
        source = OfficialRelease(kubernetes=url, retries=RetryPolicy(0.1, 0.1, delays=(0.0,)))
        lines: list[ArtifactProgress] = []
        with pytest.raises(SourceUnavailable, match="timed out"):
            anyio.run(source.provide, request, tmp_path, lines.append)
    assert [line.text for line in lines] == [f"{url} cannot be reached (timed out); retrying"]


def test_error_lists_the_reason_for_every_failed_source(cache: Cache) -> None:
    with pytest.raises(ArtifactError) as raised:
        fetch(resolver(cache, CACHE, FakeSource("download"), FakeSource("build")), "kubelet")
    text = str(raised.value)
    assert f"no source has kubelet 1.37.0 for {LOCAL_PLATFORM}" in text
    assert "cache: not cached" in text
    assert "download: the shelf is empty" in text
    assert "build: the shelf is empty" in text


def test_concurrent_fetches_download_only_once(cache: Cache) -> None:
    fake, lines = FakeSource("build", "kubelet", wait=0.5), ProgressLines()

    async def run() -> None:
        async with anyio.create_task_group() as group:
            for _ in range(2):
                group.start_soon(
                    lambda: resolver(Cache(cache.root), CACHE, fake).fetch(
                        "kubelet", "1.37.0", progress=lines
                    )
                )

    anyio.run(run)
    assert len(fake.requests) == 1
    assert "is fetching kubernetes 1.37.0; waiting for it" in lines.text


def test_interrupted_fetch_frees_the_lock_and_leaves_no_staging(cache: Cache) -> None:
    async def run() -> None:
        with anyio.move_on_after(0.3):
            slow = FakeSource("build", "kubelet", wait=60)
            await resolver(cache, CACHE, slow).fetch("kubelet", "1.37.0")
        assert list((cache.root / "tmp").iterdir()) == []
        with anyio.fail_after(30):
            await resolver(cache, CACHE, FakeSource("build", "kubelet")).fetch("kubelet", "1.37.0")

    anyio.run(run)


def test_local_versions_lists_only_complete_bundles(cache: Cache) -> None:
    names = [c.name for c in expand("kubernetes")]
    fetch(resolver(cache, FakeSource("download", *names)), "kubernetes", "1.37.0")
    fetch(resolver(cache, FakeSource("download", *names)), "kubernetes", "1.36.0")
    fetch(resolver(cache, FakeSource("download", *names)), "kubelet", "1.35.0")
    r = resolver(cache, CACHE)
    assert anyio.run(r.local_versions, "kubernetes") == (Version(1, 36, 0), Version(1, 37, 0))
    assert anyio.run(r.local_versions, "kubelet")[0] == Version(1, 35, 0)
    assert anyio.run(r.local_versions, "etcd") == ()


def test_fetch_from_directory_replaces_cached_artifact(cache: Cache, tmp_path: Path) -> None:
    fetch(resolver(cache, FakeSource("build", "kubelet")), "kubelet")
    path = write_binaries(tmp_path / "mine", ["kubelet"], "1.37.0")["kubelet"]
    path.write_bytes(path.read_bytes() + b"my own")
    write_checksum_files(tmp_path / "mine")
    r = resolver(cache, CACHE, FakeSource("build"))
    anyio.run(r.fetch_from, "kubelet", "1.37.0", LocalDirectory(tmp_path / "mine"))
    assert fetch(r, "kubelet").file("kubelet").path.read_bytes().endswith(b"my own")


@pytest.mark.parametrize("version", ["1.37", "latest", "", "1.37.x"])
def test_version_must_be_a_release(version: str) -> None:
    with pytest.raises(ArtifactError, match="a full version"):
        parse_version("kubelet", version)


def test_unknown_artifact_name_lists_the_known_names() -> None:
    with pytest.raises(ArtifactError, match="kubernetes, etcd, kube-apiserver"):
        expand("kuberentes")
    assert "kubeadm" not in {c.name for c in expand("kubernetes")}
    assert set(COMPONENTS) >= {"kubeadm", "kubectl"}


def test_mirrors_must_be_https_unless_they_are_on_loopback() -> None:
    OfficialRelease(kubernetes="http://127.0.0.1:1", etcd="https://mirror.example")
    with pytest.raises(ConfigError, match=r"http://mirror\.example: must be https"):
        OfficialRelease(kubernetes="http://mirror.example")


def test_outdated_go_reports_the_required_version(tmp_path: Path) -> None:
    go = write_go(tmp_path, "1.37.0", go_version="go1.24.6")
    source = GoModules(tmp_path / "cache", go=str(go))
    request = Request(expand("kubelet"), Version(1, 37, 0), LOCAL_PLATFORM)
    with pytest.raises(
        SourceUnavailable, match=r"needs Go 1\.26\.0 or newer.*is go1\.24\.6.*install"
    ):
        anyio.run(source.provide, request, tmp_path, ProgressLines())


def test_build_without_verification_is_refused(tmp_path: Path) -> None:
    go = write_go(tmp_path, "1.37.0", settings={"gosumdb": "off\n"})
    source = GoModules(tmp_path / "cache", go=str(go))
    request = Request(expand("kubelet"), Version(1, 37, 0), LOCAL_PLATFORM)
    with pytest.raises(ArtifactError, match="GOSUMDB is off"):
        anyio.run(source.provide, request, tmp_path, ProgressLines())


def test_build_caches_are_removed_after_success_unless_kept(tmp_path: Path) -> None:
    """PAWL_CACHE may be a shared directory that contains unrelated files, even under `go`."""
    request = Request(expand("etcd"), Version(3, 6, 14), LOCAL_PLATFORM)
    go = write_go(tmp_path, "3.6.14")
    cache = tmp_path / "cache"
    theirs = cache / "go" / "payments" / "payments-linux-amd64"
    theirs.parent.mkdir(parents=True)
    theirs.write_text("mine")
    for keep in (False, True):
        source = GoModules(cache, go=str(go), keep=keep)
        anyio.run(source.provide, request, tmp_path, ProgressLines())
        assert ({p.name for p in cache.iterdir() if p.is_dir()} > {"go"}) is keep
    assert GoModules(cache).clean() >= 0
    assert [p.name for p in cache.iterdir() if p.is_dir()] == ["go"]
    assert theirs.read_text() == "mine"


def test_settings_control_source_order_and_cache_location(tmp_path: Path) -> None:
    assert cache_home({"PAWL_CACHE": "/a"}) == Path("/a")
    assert cache_home({"XDG_CACHE_HOME": "/b"}) == Path("/b/pawl")
    assert cache_home({}) == Path.home() / ".cache" / "pawl"
    write_binaries(tmp_path / "mine", ["kubelet"], "1.37.0")
    write_checksum_files(tmp_path / "mine")
    config = ArtifactsConfig(local=str(tmp_path / "mine"), sources=("cache", "local"))
    store = artifact_store(config, environment={"PAWL_CACHE": str(tmp_path / "c")})
    lines = ProgressLines()
    for _ in range(2):  # the cache comes first, so it serves the second fetch
        fetch(store.resolver, "kubelet", lines=lines)
    (served,) = lines.all
    assert served.startswith("kubelet 1.37.0: served by local")
    with pytest.raises(ConfigError, match="not an absolute path"):
        artifact_store(environment={"PAWL_CACHE": "here"})


@pytest.mark.parametrize(
    ("name", "problem"), [("no_such_module:Source", "PYTHONPATH"), ("os:remove", "not a class")]
)
def test_custom_source_must_be_an_importable_class(name: str, problem: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=problem):
        artifact_store(ArtifactsConfig(sources=(name,)), environment={"PAWL_CACHE": str(tmp_path)})
