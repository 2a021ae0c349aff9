"""Convert data that another version of pawl stored to this version's types."""

from contextlib import suppress
from types import UnionType
from typing import Any, Union, get_args, get_origin

import msgspec


def convert_known(value: object, kind: Any) -> Any:
    """Convert decoded JSON to the type `kind`, and omit the parts that do not fit.

    Unknown fields and invalid items of a sequence are dropped. An invalid field gets its default.
    Every value in the result has passed the validation of its type.

    Raises:
        msgspec.ValidationError: The value itself, or one of its required fields, is invalid.
    """
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError:
        if isinstance(value, list) and get_args(kind)[1:] == (...,):
            return _convert_items(value, get_args(kind)[0])
        if isinstance(value, dict) and (struct := _struct_type(value, kind)):
            return _convert_fields(value, struct)
        raise


def _convert_items(values: list[object], kind: Any) -> tuple[object, ...]:
    items = []
    for value in values:
        with suppress(msgspec.ValidationError):
            items.append(convert_known(value, kind))
    return tuple(items)


def _struct_type(value: dict[str, object], kind: Any) -> type[msgspec.Struct] | None:
    """Return the struct type that an object has, which may be one member of a union."""
    for member in get_args(kind) if get_origin(kind) in (Union, UnionType) else (kind,):
        if isinstance(member, type) and issubclass(member, msgspec.Struct):
            config = member.__struct_config__
            if config.tag_field is None or value.get(config.tag_field) == config.tag:
                return member
    return None


def _convert_fields(value: dict[str, object], struct: type[msgspec.Struct]) -> msgspec.Struct:
    known = {}
    for field in msgspec.structs.fields(struct):
        if field.encode_name in value:
            with suppress(msgspec.ValidationError):
                known[field.name] = convert_known(value[field.encode_name], field.type)
    try:
        return struct(**known)
    except (TypeError, ValueError) as error:
        raise msgspec.ValidationError(f"invalid {struct.__name__}: {error}") from error
