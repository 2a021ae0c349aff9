"""A component's failure is explained without values, and is never caused by a busy machine."""

import functools

import pytest

from pawl.rehearsal.processes import last_error, redact
from pawl.rehearsal.waiting import polls

BINARY = b"command failed\0unrecognized feature gate: %s\0dial tcp 10.0.0.1\0Invalid value\0admin"


def error_in(log: str) -> bytes:
    return functools.reduce(last_error, log.encode().splitlines(keepends=True), b"")


def test_last_error_is_found_among_other_lines() -> None:
    log = "E0101 10:00:00.0 7 a.go:1] first\nF0101 10:00:01.0 7 b.go:2] second\nI0101 x] third\n"
    assert error_in(log) == b"second\n"


def test_panic_names_its_first_kubernetes_function() -> None:
    frames = ("runtime.gopanic", "k8s.io/kubernetes/pkg/a.(*B).c", "k8s.io/kubernetes/pkg/d.e")
    log = "panic: divide by zero\n" + "".join(f"{frame}(0xc0)\n" for frame in frames)
    assert error_in(log) == b"panic: divide by zero in k8s.io/kubernetes/pkg/a.(*B).c"


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ("unrecognized feature gate: OldGate", "unrecognized feature gate: OldGate"),
        ('Invalid value: \\"private value\\"', 'Invalid value: "..."'),
        ("Invalid value: admin", "Invalid value: ..."),
        ("dial tcp 10.0.0.1:443", "dial tcp ..."),
        ("command failed: --token=private", "command failed: --token=..."),
        ("command failed `\x1b p\xe4ssword", "command failed ..."),
    ],
)
def test_error_keeps_only_text_from_the_binary_and_names_of_settings(
    error: str, expected: str
) -> None:
    flags = ["--feature-gates=OldGate=true", "--token=private"]
    assert redact(error.encode(), flags, BINARY) == expected


def test_polling_starts_at_once_and_ends_at_the_timeout() -> None:
    first, *later = polls(0.01)
    assert first == 0
    assert all(0 < elapsed < 0.01 for elapsed in later)
