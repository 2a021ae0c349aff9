"""UTC dates in the form "2027-01-31", which can be compared as strings."""

import datetime


def iso_date(seconds: float) -> str:
    """Return the UTC day of a Unix time, as 2027-01-31."""
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).date().isoformat()


def is_iso_date(text: str) -> bool:
    """Return True for a valid date written as 2027-01-31."""
    try:
        return datetime.date.fromisoformat(text).isoformat() == text
    except ValueError:
        return False


def unix_time(timestamp: str | None) -> float | None:
    """Convert an RFC 3339 timestamp to a Unix time. Return None if it is missing or invalid."""
    try:
        return datetime.datetime.fromisoformat(timestamp).timestamp() if timestamp else None
    except ValueError, OverflowError:
        return None
