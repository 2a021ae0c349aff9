"""Record which simulated objects change, so that the simulator does not scan the whole cluster.

Tests assign to pods and nodes directly, so each assignment records itself.
"""

from collections.abc import Mapping
from typing import Any


class Tracked:
    """An object that logs each change of an attribute in the `Table` that contains it."""

    def __setattr__(self, name: str, value: object) -> None:
        attributes = self.__dict__
        if "_log" in attributes and attributes.get(name) != value:
            attributes["_log"].append(attributes["_key"])
        attributes[name] = value


class Table[T: Tracked](dict[str, T]):
    """A dictionary that appends the key of each added, changed or removed object to `log`.

    Use only item assignment, `del` and the methods below to modify it.
    """

    def __init__(self) -> None:
        self.log: list[str] = []

    def __setitem__(self, key: str, item: T) -> None:
        item.__dict__.update(_log=self.log, _key=key)
        self.log.append(key)
        super().__setitem__(key, item)

    def __delitem__(self, key: str) -> None:
        self.log.append(key)
        super().__delitem__(key)

    def pop(self, key: str, *default: Any) -> Any:
        self.log.append(key)
        return super().pop(key, *default)

    def clear(self) -> None:
        self.log.extend(self)
        super().clear()

    def replace_all(self, items: Mapping[str, T]) -> None:
        self.clear()
        self.update(items)

    def update(self, *sources: Any, **named: T) -> None:
        for key, item in dict(*sources, **named).items():
            self[key] = item


class LogReader:
    """One reader's position in the log of a `Table`."""

    def __init__(self, log: list[str]) -> None:
        self._log, self._position = log, 0

    def changed_keys(self) -> list[str]:
        """Return the distinct keys that were logged since the last call."""
        keys, self._position = self._log[self._position :], len(self._log)
        return keys and list(dict.fromkeys(keys))
