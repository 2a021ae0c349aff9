"""Allow "-" (standard input or output) as a value, which cyclopts would parse as an option."""

from cyclopts import Parameter


def _reject_unknown_option(_: object, value: object) -> None:
    for item in value if isinstance(value, tuple) else (value,):
        if (word := str(item)).startswith("-") and word != "-":
            raise ValueError(f"there is no option {word}; for a file with this name, use ./{word}")


MAY_BE_DASH = Parameter(allow_leading_hyphen=True, validator=_reject_unknown_option)
