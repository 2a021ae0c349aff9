"""Tuples with cached indexes, for the lists that grow with the size of a cluster.

pawl looks up or changes a few nodes for every step. With linear searches, the cost of a plan or a
run would grow with the square of the number of nodes (bench/scale.py).
"""

from collections import Counter
from collections.abc import Collection, Iterable
from itertools import compress
from operator import attrgetter, ne
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict, force_setattr, replace


class Indexed[F: Struct](tuple[F, ...]):
    """A tuple of immutable structs that builds each index on first use.

    It is equal to a plain tuple of the same items, and has the same JSON encoding.
    """

    def __init__(self, items: Iterable[F] = ()) -> None:
        self._positions: dict[str, dict[str, int]] = {}
        self._counts: dict[tuple[str, ...], dict[Any, int]] = {}

    def find(self, field: str, value: str) -> F | None:
        """Return the first item whose `field` equals `value`, or None."""
        position = self._position(field, value)
        return None if position is None else self[position]

    def counts(self, *fields: str) -> dict[Any, int]:
        """Return the number of items for each value of a field, or for each tuple of values of
        several fields. The caller must not modify the result."""
        if fields not in self._counts:
            self._counts[fields] = dict(Counter(map(attrgetter(*fields), self)))
        return self._counts[fields]

    def edited(self, name: str, changes: dict[str, object]) -> Indexed[F]:
        """Return a copy in which `changes` are applied to the item with this unique name, if there
        is one. The copy inherits the indexes."""
        position = self._position("name", name)
        if position is None:
            return self
        old, new = self[position], replace(self[position], **changes)
        items = list(self[:])  # A plain tuple is copied faster than a subclass.
        items[position] = new
        copy = Indexed(items)
        copy._positions = {f: index for f, index in self._positions.items() if f not in changes}
        copy._counts = dict(self._counts)
        for fields in (f for f in self._counts if not changes.keys().isdisjoint(f)):
            key, counts = attrgetter(*fields), dict(self._counts[fields])
            counts[key(old)] -= 1
            counts[key(new)] = counts.get(key(new), 0) + 1
            copy._counts[fields] = {value: count for value, count in counts.items() if count}
        return copy

    def with_item(self, item: F) -> Indexed[F]:
        """Return a copy in which `item` replaces the item with the same name, if there is one."""
        values = asdict(item)
        old = self.find("name", values["name"])
        if old is None or old == item:
            return self
        return self.edited(
            values["name"], {f: v for f, v in values.items() if getattr(old, f) != v}
        )

    def _position(self, field: str, value: str) -> int | None:
        if field not in self._positions:
            values = map(attrgetter(field), self[::-1])
            self._positions[field] = dict(zip(values, range(len(self))[::-1], strict=True))
        return self._positions[field].get(value)


def indexed(owner: Struct, field: str) -> Indexed[Any]:
    """Return the tuple in a field of a frozen struct as an `Indexed`.

    The result replaces the plain tuple in the struct, so that copies of the struct share its
    indexes. The value of the struct does not change.
    """
    items = getattr(owner, field)
    if not isinstance(items, Indexed):
        items = Indexed(items)
        force_setattr(owner, field, items)
    return items


def differences[F: Struct](old: Collection[F], new: Collection[F]) -> list[F]:
    """Return both the old and the new item for each position at which two collections differ."""
    if old is new:
        return []
    differs = [*map(ne, old, new, strict=False), *[True] * abs(len(old) - len(new))]
    return [*compress(old, differs), *compress(new, differs)]
