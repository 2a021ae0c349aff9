"""Validates the keys and types in pawl.yaml against the settings structs, collecting all errors.

msgspec stops at the first error, so users would have to rerun the command for each error. This
module walks the fields itself and uses msgspec only for leaf values. Each error message contains
the path of the setting, the problem and the fix.
"""

import difflib
import math
import re
import types
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from typing import Any, Union, get_args, get_origin, get_type_hints

import msgspec
from msgspec.structs import FieldInfo

from pawl.core.model.durations import (
    SETTING_PATTERN,
    format_duration_setting,
    parse_duration_setting,
)
from pawl.core.model.settings.section import NODE_COUNT_FORMAT, NodeCount

_AT = re.compile(r" - at `\$[^`]*`$")


def problems_of(data: object, struct: type[msgspec.Struct]) -> list[str]:
    """Return a message for each unknown key, missing key and invalid value in `data`."""
    found: list[str] = []
    _check_section(data, struct, "", found)
    return found


def convert[S: msgspec.Struct](data: object, struct: type[S]) -> S:
    """Convert YAML data to a settings struct, in which all durations are in seconds.

    Raises:
        msgspec.ValidationError: The data is invalid. `problems_of` returns better messages.
    """
    return msgspec.convert(_with_seconds(data, struct), struct)


def _with_seconds(value: object, hint: Any) -> object:
    """Return a YAML value with each valid duration, such as "15m", replaced by its seconds."""
    if isinstance(value, str) and is_duration(hint):
        seconds = parse_duration_setting(value)
        return value if seconds is None else seconds
    if isinstance(value, Mapping) and (section := section_of(hint)):
        fields, hints = _keys(section)
        return {
            key: _with_seconds(each, hints[fields[key].name]) if key in fields else each
            for key, each in value.items()
        }
    if isinstance(value, Mapping) and get_origin(hint) is dict:
        return {key: _with_seconds(each, get_args(hint)[1]) for key, each in value.items()}
    if isinstance(value, list | tuple) and (item := item_of(hint)) is not None:
        return [_with_seconds(each, item) for each in value]
    return value


def spelling_hint(word: str, known: Iterable[str]) -> str:
    """Return "did you mean `x`?" if a valid value resembles `word`, or else list all values."""
    known = sorted(known)
    close = difflib.get_close_matches(word, known, n=1, cutoff=0.6)
    if close:
        return f"did you mean `{close[0]}`?"
    return "valid values: " + ", ".join(f"`{k}`" for k in known)


def _join(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key


def _check_section(data: object, struct: type[msgspec.Struct], path: str, found: list[str]) -> None:
    here = path or "the file"
    if not isinstance(data, Mapping):
        found.append(
            f"{here}: is {_describe_type(data)}, but must be a section of `key: value` lines "
            f"({', '.join(f.name for f in msgspec.structs.fields(struct))})"
        )
        return
    fields, hints = _keys(struct)
    for key in data:
        if key not in fields:
            found.append(f"{_join(path, str(key))}: unknown key; {spelling_hint(str(key), fields)}")
    for name, info in fields.items():
        if name in data:
            _check_value(data[name], hints[info.name], _join(path, name), found, info)
        elif info.required:
            found.append(f"{_join(path, name)}: is missing; {describe_expected(hints[info.name])}")


@cache
def _keys(struct: type[msgspec.Struct]) -> tuple[dict[str, FieldInfo], dict[str, Any]]:
    """Return a struct's fields by YAML key, and its type hints by attribute name.

    The result is cached, because resolving type hints takes milliseconds and pawl reads one file
    per cluster.
    """
    fields = {f.encode_name: f for f in msgspec.structs.fields(struct)}
    return fields, get_type_hints(struct, include_extras=True)


def _check_value(
    value: object, hint: Any, path: str, found: list[str], info: FieldInfo | None = None
) -> None:
    section = section_of(hint)
    if section is not None:
        if value is None and is_optional(hint):
            return
        _check_section(value, section, path, found)
        return
    item = item_of(hint)
    if item is not None and isinstance(value, list | tuple):
        for index, entry in enumerate(value):
            _check_value(entry, item, f"{path}[{index}]", found)
        return
    if get_origin(hint) is dict and isinstance(value, Mapping) and _has_checked_values(hint):
        for name, entry in value.items():
            _check_value(entry, get_args(hint)[1], _join(path, str(name)), found)
        return
    try:
        parsed = _with_seconds(value, hint)
        if isinstance(parsed, float) and not math.isfinite(parsed):
            raise msgspec.ValidationError(f"{value} is not a finite number")
        msgspec.convert(parsed, hint)
    except msgspec.ValidationError as error:
        what = _AT.sub("", str(error)).replace("`", "").rstrip(".")
        fix = describe_expected(hint)
        # A string setting may contain a secret, so its value is not repeated in the message.
        if isinstance(value, str | int | float) and not _accepts_text(hint):
            what = f"invalid value `{value}`"
        elif value is None:
            what = "is empty"
        if info is not None and not info.required and info.default not in (msgspec.NODEFAULT, None):
            fix += f" (default: {_format_default(info.default, hint)})"
        found.append(f"{path}: {what[:1].lower()}{what[1:]}; {fix}")


def _has_checked_values(mapping: Any) -> bool:
    """Return whether a `dict` setting holds nested configuration sections or durations, which need
    their own validation."""
    return named_of(mapping) is not None or is_duration(get_args(mapping)[1])


def is_duration(hint: Any) -> bool:
    """Return whether a setting has the type `Duration`, which may be optional."""
    if is_union(hint):
        return any(map(is_duration, get_args(hint)))
    schemas = (getattr(m, "extra_json_schema", None) for m in getattr(hint, "__metadata__", ()))
    return {"pattern": SETTING_PATTERN} in schemas


def local_path_kind(hint: Any) -> str:
    """Return the kind of local path that a setting holds, such as "file", or "" if it is none.

    The kinds are defined in `pawl.core.model.settings.section`.
    """
    found = [m.extra for m in getattr(hint, "__metadata__", ()) if isinstance(m, msgspec.Meta)]
    return next((str(extra["local"]) for extra in found if extra), "")


def local_paths(value: object, hint: Any, path: str = "") -> Iterator[tuple[str, str, str]]:
    """Find the settings in parsed YAML that hold a local path. Yield each setting's name, its value
    and the kind of path, such as "file", in a tuple."""
    item = item_of(hint)
    if (section := section_of(hint)) and isinstance(value, Mapping):
        fields, hints = _keys(section)
        for name, info in fields.items():
            yield from local_paths(value.get(name), hints[info.name], _join(path, name))
    elif item is not None and isinstance(value, list | tuple):
        for index, each in enumerate(value):
            yield from local_paths(each, item, f"{path}[{index}]")
    elif value and isinstance(value, str) and (kind := local_path_kind(hint)):
        yield path, value, kind


def map_local_paths(value: Any, hint: Any, transform: Callable[[str], str]) -> Any:
    """Return a decoded configuration value with `transform` applied to each local path in it."""
    if isinstance(value, msgspec.Struct):
        _, hints = _keys(type(value))
        inner = {
            name: map_local_paths(getattr(value, name), h, transform) for name, h in hints.items()
        }
        return msgspec.structs.replace(value, **inner)
    if isinstance(value, tuple) and (item := item_of(hint)) is not None:
        return tuple(map_local_paths(each, item, transform) for each in value)
    return transform(value) if value and isinstance(value, str) and local_path_kind(hint) else value


def section_of(hint: Any) -> type[msgspec.Struct] | None:
    """Return the struct type in a type hint, which may be a union, or None if there is none."""
    for candidate in (hint, *get_args(hint)) if is_union(hint) else (hint,):
        if isinstance(candidate, type) and issubclass(candidate, msgspec.Struct):
            return candidate
    return None


def item_of(hint: Any) -> Any | None:
    """Return the item type of `tuple[T, ...]`, None for other types."""
    return get_args(hint)[0] if get_origin(hint) is tuple else None


def named_of(hint: Any) -> type[msgspec.Struct] | None:
    """Return the section type of `dict[str, Section]`, None for other types."""
    return section_of(get_args(hint)[1]) if get_origin(hint) is dict else None


def is_union(hint: Any) -> bool:
    return get_origin(hint) in (Union, types.UnionType)


def is_optional(hint: Any) -> bool:
    return is_union(hint) and type(None) in get_args(hint)


def _accepts_text(hint: Any) -> bool:
    """Return whether a setting, or each of its items, accepts arbitrary strings."""
    if hint in (NodeCount, NodeCount | None):
        return False
    return hint in (str, Any) or any(map(_accepts_text, get_args(hint)))


def describe_expected(hint: Any) -> str:
    """Return a description of the values that a setting accepts, for use in error messages."""
    if hint in (NodeCount, NodeCount | None):
        return f"expected an {NODE_COUNT_FORMAT}"
    if is_optional(hint):
        return describe_expected(next(a for a in get_args(hint) if a is not type(None)))
    bare = get_args(hint)[0] if hasattr(hint, "__metadata__") else hint
    origin = get_origin(bare)
    if section_of(bare) is not None:
        return "expected a section of `key: value` lines"
    if origin is tuple:
        return f"expected a list; for each item, {describe_expected(get_args(bare)[0])}"
    if choices := choices_of(bare):
        return "expected one of " + ", ".join(choices)
    limits = limits_of(hint)
    if is_duration(hint):
        return f"expected a duration {limits}, such as 90s, 15m or 1h30m"
    words = {bool: "expected true or false", int: "expected an integer", float: "expected a number"}
    return words.get(bare, "expected a string") + (f" {limits}" if limits else "")


def choices_of(hint: Any) -> tuple[str, ...]:
    """Return the allowed values of a Literal type, or () for other types."""
    args = get_args(hint)
    return args if args and all(isinstance(a, str) for a in args) else ()


def limits_of(hint: Any) -> str:
    """Return the bounds of an Annotated numeric type as text, such as "≥ 1 and ≤ 65535"."""
    signs = {"ge": "≥", "gt": ">", "le": "≤", "lt": "<"}
    formatted = format_duration_setting if is_duration(hint) else "{:g}".format
    parts = [
        f"{sign} {formatted(getattr(meta, name))}"
        for meta in getattr(hint, "__metadata__", ())
        for name, sign in signs.items()
        if getattr(meta, name, None) is not None
    ]
    return " and ".join(parts)


def _describe_type(value: object) -> str:
    if value is None:
        return "empty"
    return "a list" if isinstance(value, list) else "a single value"


def _format_default(value: object, hint: Any) -> str:
    if isinstance(value, float) and is_duration(hint):
        return format_duration_setting(value)
    if isinstance(value, tuple):
        return "[" + ", ".join(map(str, value)) + "]"
    return '""' if value == "" else str(value)
