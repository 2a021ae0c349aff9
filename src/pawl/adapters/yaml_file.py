"""YAML (or JSON) files of pawl's own formats, read strictly: one document, no key twice, and a day
such as 2027-01-31 stays text, whether it is in quotes or not."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import yaml

from pawl.model.errors import ConfigError

_TIMESTAMP = "tag:yaml.org,2002:timestamp"
DEEPEST = 200
"""Levels of a document. A pod's manifest has about ten."""


def read(path: Path, *, tags: bool = False) -> Any:
    """Return the document of a file; raise ConfigError with the file and the line. With `tags`, a
    value with a tag of its program (`!vault`) is "", and not a mistake."""
    try:
        data = path.read_bytes()
        demand_shallow(data)
        return yaml.load(data, Loader=_Tagged if tags else _Loader)
    except OSError as error:
        raise ConfigError(str(path), [f"cannot be read: {error.strerror}"]) from error
    except (yaml.YAMLError, RecursionError) as error:
        raise ConfigError(str(path), [f"is not YAML: {_told(error)}"]) from error


def demand_shallow(text: str | bytes) -> None:
    """Raise `yaml.YAMLError` where a text is nested deeper than `DEEPEST`: PyYAML's reader in C
    calls itself for each level, until the process ends with a segmentation fault."""
    depth = 0
    for event in yaml.parse(text, Loader=_Loader):
        depth += isinstance(event, yaml.CollectionStartEvent)
        depth -= isinstance(event, yaml.CollectionEndEvent)
        if depth > DEEPEST:
            raise yaml.YAMLError("nested too deeply")


def no_text(error: yaml.reader.ReaderError) -> str:
    """Why bytes are no text that YAML could be in."""
    if "UTF-8" in error.reason:
        return f"not UTF-8: {error.reason}"
    if error.character == 0:
        return "it holds bytes of zero, as UTF-16 without a byte order mark does"
    return str(error).splitlines()[0]


def _told(error: yaml.YAMLError | RecursionError) -> str:
    match error:
        case yaml.MarkedYAMLError():
            mark = error.problem_mark or error.context_mark
            place = f"line {mark.line + 1}: " if mark else ""
            return place + " ".join(word for word in (error.context, error.problem) if word)
        case yaml.reader.ReaderError():
            return no_text(error)
        case RecursionError():
            return "nested too deeply"
        case _:
            return str(error)


class _Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """Refuses what YAML would silently take: of a key given twice, the last."""

    yaml_implicit_resolvers = {  # noqa: RUF012 (PyYAML's own way)
        first: [(tag, pattern) for tag, pattern in resolvers if tag != _TIMESTAMP]
        for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }

    def construct_document(self, node: Any) -> Any:
        """Make each part whole before the next: one that holds itself by an alias is refused then,
        where whoever reads it would go round for ever."""
        self.deep_construct = True
        return super().construct_document(node)

    def construct_mapping(self, node: Any, deep: bool = False) -> dict[Any, Any]:
        seen: set[str] = set()
        for key, _ in node.value:
            if not isinstance(key, yaml.ScalarNode):
                raise _mistake("a key is a word, not a list or a section", key)
            if key.value in seen and key.value != "<<":
                raise _mistake(f"the key `{key.value}` stands twice", key)
            seen.add(key.value)
        mapping: dict[Any, Any] = super().construct_mapping(node, deep=deep)
        return mapping


class _Tagged(_Loader):
    pass


_Tagged.add_multi_constructor("!", lambda *_: "")


def _mistake(what: str, node: yaml.Node) -> yaml.YAMLError:
    return yaml.constructor.ConstructorError(None, None, what, node.start_mark)
