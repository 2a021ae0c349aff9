"""Parse integers from untrusted text."""

_DIGITS = 18
"""The largest number of digits that always fits in 64 bits."""


def parse_int(text: str) -> int | None:
    """Parse an ASCII integer of 1 to 18 digits with an optional minus sign, or return None.

    This is stricter than `int`, which accepts "٣" and "1_0", and `str.isdigit`, which accepts "²".
    """
    bare = text.removeprefix("-")
    if not (bare.isascii() and bare.isdigit() and len(bare) <= _DIGITS):
        return None
    return int(text)
