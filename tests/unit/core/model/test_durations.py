"""Formatting durations for display and parsing Go duration flags."""

import pytest

from pawl.core.model.durations import format_duration, parse_go_duration


@pytest.mark.parametrize(
    ("seconds", "text"), [(0.84, "0.8 s"), (42, "42 s"), (187, "3 min 7 s"), (7260, "2 h 1 min")]
)
def test_duration_is_formatted_for_display(seconds: float, text: str) -> None:
    assert format_duration(seconds) == text


@pytest.mark.parametrize(
    ("text", "seconds"), [("5s", 5), ("1m30s", 90), ("500ms", 0.5), ("1.5h", 5400), ("5", 0)]
)
def test_go_duration_is_parsed(text: str, seconds: float) -> None:
    assert parse_go_duration(text) == seconds
