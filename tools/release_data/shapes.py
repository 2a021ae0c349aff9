"""Find schema differences between two API versions that conversion tests cannot detect.

Conversion tests use only the fields of the old version. They miss fields that exist only in the new
version, and old fields that the conversion ignores but strict validation of the new version
rejects.
"""

from collections.abc import Iterator

from .openapi import Schema, target


def exclusive_fields(
    schema: Schema, root: str, other: Schema, other_root: str, at: str = ""
) -> Iterator[str]:
    """Yield the path of each outermost field that `root` has and `other_root` lacks."""
    for name, kind in schema[root].items():
        if not at and name == "status":
            continue
        if name not in other[other_root]:
            yield f"{at}{name}"
            continue
        child, other_child = target(kind), target(other[other_root][name])
        if child and other_child and child != other_child:
            mark = "[]" if kind.startswith("[]") else ".{}" if kind.startswith("{}") else ""
            yield from exclusive_fields(schema, child, other, other_child, f"{at}{name}{mark}.")


def fields_at(schema: Schema, root: str, path: str) -> list[str]:
    """Return the fields of the struct at a path, or [] for a list, a map or a missing field."""
    kind = f"#{root}"
    for name in path.replace(".{}", "").replace("[]", "").split("."):
        kind = schema.get(target(kind) or "", {}).get(name, "")
    return sorted(schema.get(target(kind) or "", {})) if kind.startswith("#") else []
