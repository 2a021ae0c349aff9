"""Format counts and lists for messages."""

from collections.abc import Sequence

_SINGULAR = {"are": "is", "were": "was", "have": "has"}


def counted(number: int, noun: str, verb: str = "") -> str:
    """Format a count with a singular or plural noun, such as "1 pod" or "2 pods". With the verb
    "are", the result is "1 pod is" or "2 pods are".

    The noun must form its plural with "s", and the verb must be given in the plural.
    """
    if number == 1:
        return f"1 {noun} {_SINGULAR.get(verb, f'{verb}s')}" if verb else f"1 {noun}"
    return f"{number} {noun}s {verb}".rstrip()


def abbreviate(names: Sequence[str], limit: int = 3) -> str:
    """Join the names, abbreviating a long list as "a, b, c and 2 more"."""
    more = f" and {len(names) - limit} more" if len(names) > limit else ""
    return ", ".join(names[:limit]) + more
