"""Format and parse durations."""

import re

_PART = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h)")
_SECONDS = {"d": 86_400.0, "h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_SETTING_PART = r"([0-9]+(?:\.[0-9]+)?)(ms|s|m|h|d)"
SETTING_PATTERN = f"^({_SETTING_PART})+$"
"""The syntax of a duration in a configuration file: a Go duration that may also contain days."""


def format_duration(seconds: float) -> str:
    """Format 0.84 as "0.8 s", 42 as "42 s", 187 as "3 min 7 s" and 7260 as "2 h 1 min"."""
    if seconds < 10:
        return f"{seconds:.1f} s".replace(".0 s", " s")
    hours, rest = divmod(round(seconds), 3600)
    minutes, left = divmod(rest, 60)
    parts = [f"{hours} h" if hours else "", f"{minutes} min" if minutes else ""]
    parts.append(f"{left} s" if left and not hours else "")
    return " ".join(p for p in parts if p)


def parse_go_duration(text: str) -> float:
    """Return the seconds of a Go duration such as "1m30s" or "500ms", or 0.0 if it is invalid."""
    parts = _PART.findall(text)
    is_valid = "".join(number + unit for number, unit in parts) == text
    return sum(float(number) * _SECONDS[unit] for number, unit in parts) if is_valid else 0.0


def parse_duration_setting(text: str) -> float | None:
    """Return the seconds of a duration such as "90s", "1h30m" or "7d", or None if it is invalid."""
    if not re.fullmatch(SETTING_PATTERN, text):
        return None
    return sum(float(number) * _SECONDS[unit] for number, unit in re.findall(_SETTING_PART, text))


def format_duration_setting(seconds: float) -> str:
    """Format a duration for a configuration file: 0.5 as "500ms", 90 as "90s" and 900 as "15m"."""
    for unit, size in _SECONDS.items():
        if seconds and round(seconds * 1000) % round(size * 1000) == 0:
            return f"{round(seconds / size)}{unit}"
    return "0s"
