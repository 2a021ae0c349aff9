"""The artifact cache returns only verified files and tolerates corruption and crashes."""

import multiprocessing
import os
import signal
import time
from pathlib import Path

import pytest

from pawl.core.adapters.artifacts.cache import PRUNE_GRACE_SECONDS, Cache, CacheMiss
from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifact

V = Version(1, 37, 0)
LINUX = Platform("linux", "amd64")


class Clock:
    def __init__(self) -> None:
        self.now = 1_900_000_000.0  # ahead of the files' own times, so that ages are positive

    def __call__(self) -> float:
        return self.now


def put(cache: Cache, tmp: Path, component: str, content: bytes, version: Version = V) -> Artifact:
    path = tmp / "input"
    path.write_bytes(content)
    return cache.store(component, version, LINUX, {component: path}, "local (test)")


def get(cache: Cache, component: str, version: Version = V) -> Artifact | CacheMiss:
    return cache.lookup(component, version, LINUX)


def objects(cache: Cache) -> list[Path]:
    return [p for p in (cache.root / "objects").rglob("*") if p.is_file()]


@pytest.fixture
def cache(tmp_path: Path) -> Cache:
    return Cache(tmp_path / "cache")


def test_stored_artifact_is_found_by_another_cache_instance(cache: Cache, tmp_path: Path) -> None:
    stored = put(cache, tmp_path, "kubelet", b"x" * 3_000_000)
    found = get(Cache(cache.root), "kubelet")
    assert found == stored
    assert isinstance(found, Artifact)
    assert found.file("kubelet").path.read_bytes() == b"x" * 3_000_000
    assert found.source == "local (test)"


def test_empty_cache_returns_a_miss(cache: Cache) -> None:
    assert get(cache, "kubelet") == CacheMiss()


def test_directory_is_private_and_binaries_are_read_only_executables(
    cache: Cache, tmp_path: Path
) -> None:
    path = put(cache, tmp_path, "kubelet", b"x").file("kubelet").path
    assert cache.root.stat().st_mode & 0o777 == 0o700
    assert path.stat().st_mode & 0o777 == 0o555


@pytest.mark.parametrize("damage", [b"tampered!!", b"short", b""])
def test_corrupt_object_is_reported_and_discarded(
    cache: Cache, tmp_path: Path, damage: bytes
) -> None:
    path = put(cache, tmp_path, "kubelet", b"0123456789").file("kubelet").path
    path.chmod(0o755)
    path.write_bytes(damage)
    found = get(Cache(cache.root), "kubelet")
    assert isinstance(found, CacheMiss)
    assert "kubelet 1.37.0 is damaged" in found.damage
    assert "discarded" in found.damage
    assert not path.exists()
    assert get(cache, "kubelet") == CacheMiss()


def test_corruption_after_verification_is_detected_by_the_same_process(
    cache: Cache, tmp_path: Path
) -> None:
    path = put(cache, tmp_path, "kubelet", b"0123456789").file("kubelet").path
    assert isinstance(get(cache, "kubelet"), Artifact)
    path.chmod(0o755)
    path.write_bytes(b"9876543210")
    os.utime(path, ns=(1, 1))
    assert isinstance(get(cache, "kubelet"), CacheMiss)


def test_missing_object_and_corrupt_index_are_misses(cache: Cache, tmp_path: Path) -> None:
    put(cache, tmp_path, "kubelet", b"a").file("kubelet").path.unlink()
    lost = get(cache, "kubelet")
    assert isinstance(lost, CacheMiss)
    assert "is missing its file" in lost.damage
    put(cache, tmp_path, "kubelet", b"a")
    entry = next((cache.root / "index").rglob("*.json"))
    entry.write_text(entry.read_text()[:40])
    broken = get(cache, "kubelet")
    assert isinstance(broken, CacheMiss)
    assert "cannot be read" in broken.damage
    assert get(cache, "kubelet") == CacheMiss()


def test_index_cannot_point_outside_the_cache(cache: Cache, tmp_path: Path) -> None:
    put(cache, tmp_path, "kubelet", b"a")
    entry = next((cache.root / "index").rglob("*.json"))
    digest = next(p.name for p in objects(cache))
    entry.write_text(entry.read_text().replace(digest, "../../../../etc/passwd"))
    assert isinstance(get(cache, "kubelet"), CacheMiss)
    assert Path("/etc/passwd").exists()


def test_equal_content_is_stored_once_and_storing_repairs_it(cache: Cache, tmp_path: Path) -> None:
    path = put(cache, tmp_path, "kubelet", b"same").file("kubelet").path
    put(cache, tmp_path, "kubectl", b"same")
    assert objects(cache) == [path]
    path.chmod(0o755)
    path.write_bytes(b"evil")
    put(cache, tmp_path, "kubectl", b"same")
    assert isinstance(get(Cache(cache.root), "kubelet"), Artifact)


def test_prune_removes_least_recently_used_until_under_the_limit(tmp_path: Path) -> None:
    clock = Clock()
    cache = Cache(tmp_path / "cache", clock=clock)
    for name in ("kubelet", "kubectl", "kube-proxy"):
        put(cache, tmp_path, name, name.encode() * 100)
        clock.now += 10
    get(cache, "kubelet")
    clock.now += PRUNE_GRACE_SECONDS + 100
    total = sum(item.size for item in cache.entries())
    removed = cache.prune(total - 1)
    assert [item.entry.component for item in removed] == ["kubectl"]
    assert get(cache, "kubectl") == CacheMiss()
    assert isinstance(get(cache, "kubelet"), Artifact)
    assert len(objects(cache)) == 2


def test_prune_keeps_recently_used_artifacts(tmp_path: Path) -> None:
    clock = Clock()
    cache = Cache(tmp_path / "cache", clock=clock)
    put(cache, tmp_path, "kubelet", b"a")
    clock.now += PRUNE_GRACE_SECONDS - 1
    assert cache.prune(0) == ()
    assert [i.entry.component for i in cache.prune(0, grace=0)] == ["kubelet"]
    assert objects(cache) == []


def test_prune_keeps_an_object_that_another_entry_shares(tmp_path: Path) -> None:
    clock = Clock()
    cache = Cache(tmp_path / "cache", clock=clock)
    put(cache, tmp_path, "kubelet", b"same")
    clock.now += PRUNE_GRACE_SECONDS + 1
    put(cache, tmp_path, "kubectl", b"same")
    put(cache, tmp_path, "kube-proxy", b"other")
    cache.prune(len(b"other"))
    assert get(cache, "kubelet") == CacheMiss()
    assert isinstance(get(cache, "kubectl"), Artifact)


def _store_from(root: Path, pipe: Path) -> None:
    Cache(root).store("kubelet", V, LINUX, {"kubelet": pipe}, "local (test)")


def test_killed_write_leaves_no_cache_entry(tmp_path: Path) -> None:
    clock = Clock()
    cache = Cache(tmp_path / "cache", clock=clock)
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    child = multiprocessing.get_context("fork").Process(target=_store_from, args=(cache.root, pipe))
    child.start()
    with pipe.open("wb") as half:
        half.write(b"x" * (3 << 20))
        half.flush()
        assert child.pid is not None
        os.kill(child.pid, signal.SIGKILL)
        child.join()
    assert get(cache, "kubelet") == CacheMiss()
    assert objects(cache) == []
    left = list((cache.root / "tmp").iterdir())
    assert left
    assert isinstance(put(cache, tmp_path, "kubelet", b"whole"), Artifact)
    clock.now += PRUNE_GRACE_SECONDS + 1
    cache.prune(1 << 30)
    assert list((cache.root / "tmp").iterdir()) == []


def _store_many(root: Path, source: Path, times: int) -> None:
    for n in range(times):
        Cache(root).store("kubelet", Version(1, n, 0), LINUX, {"kubelet": source}, "local (test)")


def test_concurrent_store_and_prune_leave_a_consistent_cache(cache: Cache, tmp_path: Path) -> None:
    context = multiprocessing.get_context("fork")
    sources = [tmp_path / "a", tmp_path / "b"]
    for source in sources:
        source.write_bytes(source.name.encode() * 50_000)
    children = [
        context.Process(target=_store_many, args=(cache.root, source, 4)) for source in sources
    ]
    cache.prepare()
    for child in children:
        child.start()
    while any(child.is_alive() for child in children):
        cache.prune(1 << 30)
        time.sleep(0.01)
    for child in children:
        child.join()
    assert [child.exitcode for child in children] == [0, 0]
    assert len(cache.entries()) == 4
    for n in range(4):
        assert isinstance(get(Cache(cache.root), "kubelet", Version(1, n, 0)), Artifact)


def test_unrelated_files_in_the_cache_directory_are_preserved(tmp_path: Path) -> None:
    """For example, PAWL_CACHE=/var would put the cache's tmp directory at the shared /var/tmp."""
    theirs = [
        tmp_path / "tmp" / "thesis.odt",
        tmp_path / "tmp" / "stage-left" / "scenery",
        tmp_path / "objects" / "ab" / "cdef01",
    ]
    for path in theirs:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("theirs")
        os.utime(path, (0, 0))
    tmp_path.chmod(0o755)
    cache = Cache(tmp_path)
    put(cache, tmp_path, "kubelet", b"x")
    cache.prune(0, grace=0.0)
    assert all(path.exists() for path in theirs)
    assert tmp_path.stat().st_mode & 0o777 == 0o755
