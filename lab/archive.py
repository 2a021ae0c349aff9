"""Build the lab's container images as a single Docker archive, without a registry.

The archive contains the pause, web, backend and Redis images. The first three share one static Go
binary (see images/labapp). The Redis image contains the host's redis-server and its shared
libraries. The archive is named after the digest of its inputs.
"""

import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Sequence
from importlib import resources
from pathlib import Path

from lab.shell import run
from lab.sources.gomodule import compiler_flags
from lab.store import write
from pawl.core.adapters.files import flock
from pawl.core.model.architectures import to_goarch
from pawl.core.model.errors import ArtifactError

IMAGES: dict[str, tuple[str, Sequence[str]]] = {
    "pawl.lab/pause:1": ("app", ("/labapp", "pause")),
    "pawl.lab/web:1": ("app", ("/labapp", "web")),
    "pawl.lab/backend:1": ("app", ("/labapp", "backend")),
    "pawl.lab/redis:1": ("redis", ("/usr/bin/redis-server", "--protected-mode", "no")),
}
"""The layer and entry point of each image."""

_REDIS = Path("/usr/bin/redis-server")


def ensure(cache: Path, go_cache: Path | None = None) -> Path:
    """Return the path of the image archive, building it if it is not cached.

    `go_cache` is the GOCACHE of an earlier build, which saves compiling the standard library again.

    Raises:
        ArtifactError: Go or redis-server is not installed.
    """
    source = Path(str(resources.files("lab") / "images" / "labapp"))
    if not _REDIS.is_file():
        raise ArtifactError(f"{_REDIS} is missing; install the package redis-server for the lab")
    digest = hashlib.sha256(json.dumps(IMAGES).encode())
    for path in (*sorted(source.iterdir()), *sorted(runtime_files(_REDIS))):
        digest.update(f"{path.name} {hashlib.sha256(path.read_bytes()).hexdigest()}\n".encode())
    archive = cache / "containers" / f"lab-{digest.hexdigest()[:20]}.tar"
    with flock(cache / "containers" / ".lock"):
        if not archive.exists():
            binary = _compile(source, cache, go_cache)
            write(labapp_binary(archive), binary, 0o755)
            layers = {
                "app": layer({"/labapp": binary}),
                "redis": layer({str(p): p.read_bytes() for p in runtime_files(_REDIS)}),
            }
            write(archive, _archive(layers))
    return archive


def labapp_binary(archive: Path) -> Path:
    """Return the path of the standalone labapp binary, for use outside a pod."""
    return archive.with_suffix("")


def _compile(source: Path, cache: Path, go_cache: Path | None) -> bytes:
    if shutil.which("go") is None:
        raise ArtifactError("the Go toolchain is missing; install Go to build the lab's workloads")
    with tempfile.TemporaryDirectory(dir=cache) as work:
        # Compiled in a copy: the installed package may be read-only.
        shutil.copytree(source, Path(work, "labapp"))
        out = Path(work, "out")
        environment = {
            **os.environ,
            "CGO_ENABLED": "0",
            "GOTOOLCHAIN": "local",
            "GOFLAGS": "-buildvcs=false",
            **({"GOCACHE": str(go_cache)} if go_cache and go_cache.is_dir() else {}),
        }
        flags = ("-trimpath", *compiler_flags("labapp"), "-ldflags", "-s -w")
        done = subprocess.run(
            ["go", "build", *flags, "-o", str(out), "."],
            cwd=Path(work, "labapp"),
            env=environment,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode != 0:
            raise ArtifactError(f"could not compile the lab's workload binary: {done.stderr}")
        return out.read_bytes()


def runtime_files(binary: Path) -> list[Path]:
    """Return the paths of the binary, its shared libraries and the dynamic loader."""
    found = [binary]
    with binary.open("rb") as file:
        header = file.read(4096)
    if not header.startswith(b"\x7fELF"):
        return found
    # An image has no ld.so.cache, so its libraries must come from the loader's default directory.
    # ldd fails for a static binary, which needs no other file.
    search_path = f"LD_LIBRARY_PATH=/lib/{os.uname().machine}-linux-gnu"
    for line in run(["env", search_path, "ldd", str(binary)], check=False).splitlines():
        words = line.split()
        path = words[2] if "=>" in words else words[0]
        if path.startswith("/"):
            found.append(Path(path))
    # A position-independent binary without libraries needs the loader too, but ldd reports it as
    # "statically linked". The loader's path directly follows the ELF program headers.
    loader = re.search(rb"/lib[\w/]*/ld-[\w.-]+", header)
    return list(dict.fromkeys([*found, Path(loader[0].decode())])) if loader else found


def layer(files: dict[str, bytes]) -> bytes:
    """Return an image layer (a tar archive) with the given files, keyed by absolute path."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        directories: set[str] = set()
        for name, content in sorted(files.items()):
            for parent in reversed(Path(name).parents):
                text = str(parent).lstrip("/")
                if text and text not in directories:
                    directories.add(text)
                    entry = tarfile.TarInfo(text)
                    entry.type, entry.mode = tarfile.DIRTYPE, 0o755
                    tar.addfile(entry)
            entry = tarfile.TarInfo(name.lstrip("/"))
            entry.mode, entry.size = 0o755, len(content)
            tar.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def _archive(layers: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    manifest = []
    with tarfile.open(fileobj=buffer, mode="w") as tar:

        def add(name: str, content: bytes) -> None:
            entry = tarfile.TarInfo(name)
            entry.mode, entry.size = 0o644, len(content)
            tar.addfile(entry, io.BytesIO(content))

        for name, layer in layers.items():
            add(f"{name}/layer.tar", layer)
        for tag, (layer_name, entry_point) in IMAGES.items():
            diff = hashlib.sha256(layers[layer_name]).hexdigest()
            config = json.dumps(
                {
                    "architecture": to_goarch(os.uname().machine),
                    "os": "linux",
                    "config": {"Entrypoint": list(entry_point), "WorkingDir": "/"},
                    "rootfs": {"type": "layers", "diff_ids": [f"sha256:{diff}"]},
                    "history": [{"created_by": "pawl lab"}],
                }
            ).encode()
            config_name = f"{hashlib.sha256(config).hexdigest()}.json"
            add(config_name, config)
            manifest.append(
                {"Config": config_name, "RepoTags": [tag], "Layers": [f"{layer_name}/layer.tar"]}
            )
        add("manifest.json", json.dumps(manifest).encode())
    return buffer.getvalue()
