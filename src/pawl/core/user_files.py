"""Read the files that users write or provide, with a size limit and one rule for encodings.

Text is UTF-8, unless a byte order mark declares UTF-16, as output redirection in Windows
PowerShell does. kubectl has the same rule. Every failure is an `OSError` whose `strerror`
completes the sentence "FILE cannot be read: …".
"""

import codecs
import errno
import os
import stat
import sys
from pathlib import Path
from typing import Literal

from pawl.core.formats.encrypted import encryption_notice

MAX_BYTES = 32 << 20
"""The size limit of settings and credentials. A pawl.yaml with 5,000 hosts has less than 1 MiB."""
MAX_DATA_BYTES = 512 << 20
"""The size limit of files that grow with a cluster, such as manifests, plans and saved states."""

Errors = Literal["strict", "replace", "surrogateescape"]


def read_bytes(path: Path | str, limit: int = MAX_BYTES) -> bytes:
    """Return the content of a file or a pipe. Raise `OSError` if it has more than `limit` bytes."""
    with open(path, "rb") as stream:
        status = os.fstat(stream.fileno())
        check_size(status.st_size, limit, path)
        # A pipe or a device has no size, and may never end.
        data = stream.read(-1 if stat.S_ISREG(status.st_mode) else limit + 1)
    check_size(len(data), limit, path)
    return data


def read_if_possible(path: Path | str) -> bytes:
    """Return the content of a regular file, or b"" if it is something else or is unreadable."""
    try:
        return read_bytes(path, MAX_DATA_BYTES) if os.path.isfile(path) else b""
    except OSError:
        return b""


def read_standard_input(limit: int = MAX_BYTES) -> bytes:
    """Return standard input. Raise `OSError` if it has more than `limit` bytes."""
    data = sys.stdin.buffer.read(limit + 1)
    check_size(len(data), limit, "standard input")
    return data


def read_text(path: Path | str, limit: int = MAX_BYTES, errors: Errors = "strict") -> str:
    """Return the text of a file, as `decode` does."""
    return decode(read_bytes(path, limit), path, errors)


def decode(data: bytes, path: Path | str, errors: Errors = "strict") -> str:
    """Return the text of a file's content, with its line ends but without a byte order mark.

    Args:
        data: The content.
        path: The file, for error messages.
        errors: As in `bytes.decode`. Some formats allow any bytes, for example in comments.

    Raises:
        OSError: The content is not text.
    """
    encoding = encoding_of(data)
    try:
        text = data.decode(encoding, errors)
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        problem = f"line {line} is not {'UTF-16' if encoding == 'utf-16' else 'UTF-8'}"
    else:
        if "\0" not in text[:2]:  # as in UTF-16 without a byte order mark, or an encrypted file
            return text
        problem = "it contains null bytes"
    encrypted = encryption_notice(data)
    cause = f"it {encrypted}" if encrypted else f"{problem}; save the file as UTF-8"
    raise OSError(errno.EILSEQ, cause, str(path))


def encoding_of(data: bytes) -> str:
    """Return the codec that reads a file's content, and writes an edited version of it."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    return "utf-8-sig" if data.startswith(codecs.BOM_UTF8) else "utf-8"


def check_size(size: int, limit: int, path: Path | str) -> None:
    """Raise `OSError` if a file's size exceeds its limit."""
    if size > limit:
        raise OSError(errno.EFBIG, f"it is larger than the limit of {limit >> 20} MiB", str(path))
