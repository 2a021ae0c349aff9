"""Decodes JSON that may be malformed or malicious."""

from typing import Any, overload

import msgspec

Data = bytes | memoryview | str | msgspec.Raw


@overload
def decode_json[T](data: Data, kind: type[T], *, strict: bool = True) -> T: ...
@overload
def decode_json(data: Data, kind: Any = Any, *, strict: bool = True) -> Any: ...
def decode_json(data: Data, kind: Any = Any, *, strict: bool = True) -> Any:
    """Decode JSON as the type `kind`. Without `strict`, numbers may be given as strings.

    Raises:
        msgspec.DecodeError: The data is invalid in any way. msgspec itself raises other exceptions
            for deep nesting and for invalid UTF-8.
    """
    try:
        return msgspec.json.decode(data, type=kind, strict=strict)  # noqa: TID251
    except RecursionError as error:
        raise msgspec.DecodeError("the JSON is nested too deeply") from error
    except UnicodeError as error:
        raise msgspec.DecodeError("the JSON is not valid UTF-8") from error
