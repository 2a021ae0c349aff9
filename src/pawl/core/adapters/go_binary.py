"""Read Go build information from a local binary, or from every binary in an image archive."""

import io
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from pawl.core.formats import go_build_info
from pawl.core.formats.go_build_info import Binary
from pawl.core.model.errors import ConfigError


def binaries(path: Path) -> tuple[Binary, ...]:
    """Return the build information of a Go binary, or of every Go binary in a tar archive.

    The archive can contain a file system, or a container image with nested layer archives as
    written by `docker save` and `ctr images export`.

    Raises:
        ConfigError: The file cannot be read or contains no Go binary.
    """
    try:
        with path.open("rb") as file:
            if tarfile.is_tarfile(file):
                file.seek(0)
                found = tuple(_archive_binaries(file, str(path)))
                if found:
                    return found
                raise ConfigError(str(path), ["the archive contains no Go binary"])
            file.seek(0)
            return (binary_fact(read_build_info(file), str(path)),)
    except OSError as error:
        raise ConfigError(str(path), [f"cannot be read: {error.strerror or error}"]) from error
    except tarfile.TarError as error:
        raise ConfigError(str(path), [f"is a damaged archive: {error}"]) from error
    except go_build_info.NotGo as error:
        raise ConfigError(str(path), [f"{error}"]) from error


def read_build_info(file: BinaryIO) -> go_build_info.BuildInfo:
    """Read Go build information from a seekable file. Raises `NotGo` if the file has none."""
    parser = go_build_info.read()
    byte_range = next(parser)
    while True:
        offset, length = byte_range
        file.seek(offset)
        try:
            byte_range = parser.send(file.read(length))
        except StopIteration as done:
            info: go_build_info.BuildInfo = done.value
            return info


def binary_fact(
    info: go_build_info.BuildInfo, path: str, workload: str = "", where: str = ""
) -> Binary:
    return Binary(
        workload=workload,
        path=path,
        go=info.go,
        main=info.main or info.path,
        main_version=info.main_version,
        client_go=info.client_go,
        controller_runtime=info.controller_runtime,
        where=where,
    )


def _archive_binaries(file: BinaryIO, name: str, depth: int = 0) -> Iterator[Binary]:
    with tarfile.open(fileobj=file, mode="r:*") as archive:
        for member in archive:
            if not member.isfile() or member.size < 64:
                continue
            inner = archive.extractfile(member)
            if inner is None:
                continue
            head = inner.read(4)
            inner.seek(0)
            where = f"{name}:{member.name}"
            if head == b"\x7fELF":
                # Seeking in a compressed archive decompresses it again, so buffer this file in
                # memory.
                try:
                    yield binary_fact(read_build_info(io.BytesIO(inner.read())), where)
                except go_build_info.NotGo:
                    continue
            elif depth == 0 and _is_layer(member.name):
                layer = io.BytesIO(inner.read())
                if tarfile.is_tarfile(layer):
                    layer.seek(0)
                    yield from _archive_binaries(layer, where, depth + 1)


def _is_layer(name: str) -> bool:
    return name.endswith((".tar", ".tar.gz", ".tgz")) or name.startswith("blobs/")
