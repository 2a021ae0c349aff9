"""Serialize events as iCalendar (RFC 5545)."""

from collections.abc import Iterable, Mapping


def icalendar(events: Iterable[Mapping[str, str]]) -> str:
    """Return a calendar with these events, each given as a mapping. Empty properties are
    omitted."""
    lines = ["BEGIN:VCALENDAR", "VERSION:2.0", "PRODID:-//pawl//versions//EN", "CALSCALE:GREGORIAN"]
    for event in events:
        properties = (f"{name}:{_escaped(value)}" for name, value in event.items() if value)
        lines += ["BEGIN:VEVENT", *properties, "END:VEVENT"]
    return "".join(f"{_folded(line)}\r\n" for line in [*lines, "END:VCALENDAR"])


def _escaped(text: str) -> str:
    for character in "\\;,":
        text = text.replace(character, f"\\{character}")
    return "\\n".join(text.splitlines())


def _folded(line: str) -> str:
    """Fold a line at 75 octets as RFC 5545 requires, without splitting a character."""
    out, size = "", 0
    for character in line:
        octets = len(character.encode())
        if size + octets > 75:
            out, size = f"{out}\r\n ", 1
        out, size = out + character, size + octets
    return out
