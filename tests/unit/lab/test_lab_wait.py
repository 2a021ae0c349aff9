"""Waiting for a lab condition retries failed checks and reports the last failure."""

import pytest

from lab.probe import NotReady, wait


def test_failed_check_is_retried() -> None:
    answers = iter(["no server", False, True])

    def ready() -> bool:
        answer = next(answers)
        if isinstance(answer, str):
            raise NotReady(answer)
        return answer

    wait("it", ready, timeout=60, interval=0)
    assert next(answers, None) is None


def test_timeout_error_includes_the_last_failure() -> None:
    def ready() -> bool:
        raise NotReady("no server")

    with pytest.raises(NotReady, match="timed out after 0 s waiting for it: no server"):
        wait("it", ready, timeout=0)
