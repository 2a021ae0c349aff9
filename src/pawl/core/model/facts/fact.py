"""The base class of observed data."""

import msgspec


class Fact(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=False):
    """The base class of observed data: immutable, compared by value and serializable as JSON."""
