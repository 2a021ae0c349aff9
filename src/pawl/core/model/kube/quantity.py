"""Parses and formats Kubernetes quantities ("250m", "2Gi") and int-or-percent values ("2",
"25%")."""

import math
import re
from functools import lru_cache

_SUFFIX = {
    "": 1.0, "n": 1e-9, "u": 1e-6, "m": 1e-3,
    "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "P": 1e15, "E": 1e18,
    "Ki": 2.0**10, "Mi": 2.0**20, "Gi": 2.0**30, "Ti": 2.0**40, "Pi": 2.0**50, "Ei": 2.0**60,
}  # fmt: skip
_FORM = re.compile(
    r"([+-]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+))((?:[eE][+-]?[0-9]+)|[numkMGTPE]|[KMGTPE]i)?"
)
MILLI = 1e-3
"""The unit of CPU amounts: one millicore."""
_AMOUNT = re.compile(r"[0-9]{1,10}%?")
MAX_QUANTITY = 2**63 - 1
"""The value at which the API caps a quantity
(https://pkg.go.dev/k8s.io/apimachinery/pkg/api/resource#Quantity)."""


Quantity = str | int | float


@lru_cache(maxsize=4096)
def parse(text: Quantity, unit: float = 1.0) -> int:
    """Parse a quantity into multiples of `unit`, rounding up as the scheduler does.

    Use the unit 1e-3 for millicores. Raise ValueError if the text is not a valid quantity.
    """
    found = _FORM.fullmatch(str(text).strip())
    if found is None:
        raise ValueError(f"{_quote_value(text)} is not a Kubernetes quantity")
    suffix = found[2] or ""
    exponent = suffix[:1] in ("e", "E") and len(suffix) > 1
    exact = float(found[0]) if exponent else float(found[1]) * _SUFFIX[suffix]
    exact /= unit
    if not abs(exact) < MAX_QUANTITY:
        return MAX_QUANTITY if exact > 0 else -MAX_QUANTITY
    nearest = round(exact)
    return nearest if abs(exact - nearest) < 1e-6 * max(1.0, abs(exact)) else math.ceil(exact)


def parse_resource(name: str, quantity: Quantity) -> int:
    """Parse the quantity of a resource, in millicores for CPU and in base units otherwise.

    Raise ValueError if the quantity is invalid or negative, as the API server does.
    """
    parsed = parse(quantity, MILLI if name == "cpu" else 1.0)
    if parsed < 0:
        raise ValueError(f"{_quote_value(quantity)} is a negative amount of {name}")
    return parsed


def int_or_percent(value: int | str | None) -> str:
    """Validate a pod count or percentage and return it as text, or "" for None.

    Raise ValueError for a value that the API server would reject.
    """
    if value is None:
        return ""
    if not _AMOUNT.fullmatch(str(value)):
        raise ValueError(f"{_quote_value(value)} is neither a number of pods nor a percentage")
    return str(value)


def _quote_value(value: Quantity) -> str:
    """Quote a value for an error message, truncated to 40 characters."""
    text = str(value)
    return repr(text if len(text) <= 40 else f"{text[:40]}…")


def resolve_int_or_percent(text: str, total: int, *, round_up: bool) -> int:
    """Convert "2" or "25%" to a number of pods out of `total`, rounding a percentage up or down."""
    if text.endswith("%"):
        exact = int(text[:-1]) * total / 100
        return math.ceil(exact) if round_up else math.floor(exact)
    return int(text)


def format_cpu(milli: int) -> str:
    return f"{milli / 1000:g} cores" if milli >= 1000 else f"{milli}m CPU"


def format_bytes(amount: int) -> str:
    """Format a number of bytes for display, such as "1.5 GiB"."""
    value = float(amount)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if value < 1024:
            return f"{value:.3g} {unit}"
        value /= 1024
    return f"{value:.3g} TiB"
