"""Fake artifact sources for tests: binaries, a release download server and the go command.

The fakes are real shell scripts and a real HTTP server on loopback rather than mocks, so the code
under test runs end to end.
"""

import hashlib
import http.server
import io
import socket
import tarfile
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from pawl.core.adapters.artifacts.catalog import GO_PACKAGES, expand
from pawl.core.adapters.artifacts.local import ChecksumLookup
from pawl.core.release_data.checksums import ReleaseChecksums
from support.go_binaries import elf, inline


def fake_binary(name: str, version: str) -> bytes:
    """Return a non-runnable ELF binary whose Go build information reports the given version."""
    package = GO_PACKAGES[name]
    module = package.partition("/cmd/")[0]
    return elf(inline("go1.26.5", f"path\t{package}\nmod\t{module}\tv{version}\th1:x=\n"))


def write_binaries(directory: Path, names: Iterable[str], version: str) -> dict[str, Path]:
    directory.mkdir(parents=True, exist_ok=True)
    paths = {name: directory / name for name in names}
    for name, path in paths.items():
        path.write_bytes(fake_binary(name, version))
    return paths


def write_checksum_files(directory: Path) -> None:
    """Write a SHA256SUMS file that covers all files in a directory."""
    lines = [
        f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n"
        for path in sorted(directory.iterdir())
        if path.is_file() and path.name != "SHA256SUMS"
    ]
    (directory / "SHA256SUMS").write_text("".join(lines))


class QuietHandler(http.server.BaseHTTPRequestHandler):
    """An HTTP request handler that does not log requests to standard error."""

    def log_message(self, format: str, *args: Any) -> None:
        return


class _Files(QuietHandler, http.server.SimpleHTTPRequestHandler):
    pass


@contextmanager
def serving(handler: Callable[..., http.server.BaseHTTPRequestHandler]) -> Iterator[str]:
    """Serve HTTP on loopback and yield the server's URL."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


@contextmanager
def release_server(directory: Path) -> Iterator[str]:
    """Serve `directory` over HTTP on loopback and yield the server's URL."""
    with serving(partial(_Files, directory=str(directory))) as address:
        yield address


def closed_port() -> str:
    """Return a loopback URL that refuses connections."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{probe.getsockname()[1]}"


@contextmanager
def silent_port() -> Iterator[str]:
    """Yield a loopback URL that accepts connections but never responds."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(16)
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"


def publish_kubernetes(
    place: Path, version: str, names: Iterable[str], platform: tuple[str, str]
) -> ReleaseChecksums:
    """Write binaries in the layout of the Kubernetes download site, and return their checksums."""
    folder = place / f"v{version}" / "bin" / platform[0] / platform[1]
    return ReleaseChecksums(
        project="kubernetes",
        version=version,
        platform="-".join(platform),
        binaries={
            name: hashlib.sha256(path.read_bytes()).hexdigest()
            for name, path in write_binaries(folder, names, version).items()
        },
        source="a test",
    )


def publish_archive(
    place: Path, project: str, version: str, platform: tuple[str, str]
) -> ReleaseChecksums:
    """Write a release archive in its project's upstream layout, and return its checksum.

    `project` is "etcd", or "kubernetes" for the Kubernetes server archive.
    """
    target = "-".join(platform)
    folder, name = f"etcd-v{version}-{target}", f"etcd-v{version}-{target}.tar.gz"
    if project == "kubernetes":
        folder, name = "kubernetes/server/bin", f"kubernetes-server-{target}.tar.gz"
    archive = place / f"v{version}" / name
    archive.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(archive, "w:gz") as tar:
        for binary in (name for part in expand(project) for name in part.binaries):
            data = fake_binary(binary, version)
            member = tarfile.TarInfo(f"{folder}/{binary}")
            member.size, member.mode = len(data), 0o755
            tar.addfile(member, io.BytesIO(data))
    return ReleaseChecksums(
        project=project,
        version=version,
        platform=target,
        archive=f"sha512:{hashlib.sha512(archive.read_bytes()).hexdigest()}",
        source="a test",
    )


def checksum_lookup(*releases: ReleaseChecksums) -> ChecksumLookup:
    """Return a lookup with the checksums of these releases only, in place of the shipped ones."""
    rows = {(s.project, s.version, s.platform): s for s in releases}
    return lambda project, version, platform: rows.get((project, version, platform))


_GO = """#!/bin/sh
# Implements the go subcommands that pawl uses. Its settings are files in the same directory.
here={here}
case "$1 $2" in
"env GOSUMDB") cat $here/gosumdb ;;
"env GOVERSION") cat $here/goversion ;;
"mod download")
  shift 3
  for wanted in "$@"; do
    module=${{wanted%@*}} version=${{wanted#*@}}
    if [ "$version" != "$(cat $here/version)" ]; then
      echo '{{"Path":"'$module'","Error":"unknown revision '$version'"}}'
    else
      echo '{{"Path":"'$module'","GoMod":"'$here/go.mod'","Dir":"'$here'"}}'
    fi
  done ;;
"list "*) cat $here/list-error >&2; echo true; [ ! -s $here/list-error ] ;;
"mod verify") ;;
"build "*)
  while [ "$1" != -o ]; do shift; done
  into=$2; shift 2
  for package in "$@"; do
    echo "$package" >&2
    name=${{package%/v3}}; name=${{name##*/}}
    cp $here/programs/$name "$into/$name"
  done ;;
*) echo "go: unknown command $*" >&2; exit 2 ;;
esac
"""


def write_go(
    directory: Path,
    version: str,
    *,
    go_version: str = "go1.99.0",
    settings: Mapping[str, str] | None = None,
) -> Path:
    """Write a fake go command that "builds" the binaries of one upstream version.

    `settings` overrides the files that control the command: "gosumdb", "goversion", "go.mod" and
    "list-error" (the text that `go list` prints before it fails).
    """
    names = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet"]
    names += ["kube-proxy", "kubectl", "kubeadm", "etcd", "etcdctl", "etcdutl"]
    executables = write_binaries(directory / "programs", names, version)
    executables["etcd"].rename(directory / "programs" / "server")
    files = {
        "version": f"v{version}\n",
        "gosumdb": "sum.example\n",
        "goversion": f"{go_version}\n",
        "list-error": "",
        "go.mod": "module upstream\n\ngo 1.26.0\n",
        "go.sum": "",
    }
    for name, text in (files | dict(settings or {})).items():
        (directory / name).write_text(text)
    go = directory / "go"
    go.write_text(_GO.format(here=directory))
    go.chmod(0o755)
    return go
