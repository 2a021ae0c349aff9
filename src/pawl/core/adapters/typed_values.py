"""Convert the scalars of a YAML document from text to the types that a schema gives them.

YAML alone cannot know whether `off`, `1.20` and `0048213` are text, or whether `"22"` is a number.
A value that does not fit its type stays text, so that validation reports it as the user wrote it.
"""

import re
from functools import cache
from typing import Any

from msgspec import inspect

_BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
_INTEGER = re.compile(r"[-+]?[0-9]{1,100}|0o[0-7]{1,100}|0x[0-9a-fA-F]{1,100}")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
"""Numbers follow the YAML 1.2 core schema (section 10.3.2), in which `0600` is 600."""
_SECTIONS = (inspect.StructType, inspect.DictType, inspect.CollectionType)

_type_info = cache(inspect.type_info)


def typed(document: object, schema: Any) -> Any:
    """Return a document with converted scalars, and without its empty optional sections.

    An empty scalar stays, because its default could be wider than the value that was forgotten.
    """
    return _convert(document, _type_info(schema))


def _convert(value: object, expected: inspect.Type) -> object:
    for option in _options(expected):
        match value, option:
            case dict(), inspect.StructType():
                return _convert_section(value, option)
            case dict(), inspect.DictType():
                return {
                    key: _convert(each, option.value_type)
                    for key, each in value.items()
                    if not _is_empty_section(each, option.value_type)
                }
            case list(), inspect.CollectionType():
                return [_convert(each, option.item_type) for each in value]
            case str(), inspect.BoolType() if value.lower() in _BOOLEANS:
                return _BOOLEANS[value.lower()]
            case str(), inspect.IntType() | inspect.FloatType() if _INTEGER.fullmatch(value):
                return int(value, 0 if value.startswith(("0o", "0x")) else 10)
            case str(), inspect.FloatType() if _FLOAT.fullmatch(value):
                return float(value)
    return value


def _convert_section(section: dict[Any, Any], expected: inspect.StructType) -> dict[Any, Any]:
    converted = dict(section)
    for field in expected.fields:
        key = field.encode_name
        if key not in section:
            continue
        if not field.required and _is_empty_section(section[key], field.type):
            del converted[key]
        else:
            converted[key] = _convert(section[key], field.type)
    return converted


def _is_empty_section(value: object, expected: inspect.Type) -> bool:
    return value is None and any(isinstance(option, _SECTIONS) for option in _options(expected))


def _options(expected: inspect.Type) -> list[inspect.Type]:
    """Return the members of a union, or else the type itself, without annotations."""
    if isinstance(expected, inspect.Metadata):
        return _options(expected.type)
    if isinstance(expected, inspect.UnionType):
        return [option for member in expected.types for option in _options(member)]
    return [expected]
