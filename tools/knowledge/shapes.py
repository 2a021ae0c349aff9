"""Find schema differences between two API versions that conversion tests cannot detect.

Conversion tests use only the fields of the old version. They miss fields that exist only in the new
version, and old fields that the conversion ignores but strict validation of the new version
rejects.
"""

from __future__ import annotations

from collections.abc import Iterator

from .openapi import Schema, target


def alone(one: Schema, root: str, other: Schema, other_root: str, at: str = "") -> Iterator[str]:
    """Yield the path of each outermost field that `root` has and `other_root` lacks."""
    for name, kind in one[root].items():
        if not at and name == "status":
            continue
        if name not in other[other_root]:
            yield f"{at}{name}"
            continue
        here, there = target(kind), target(other[other_root][name])
        if here and there and here != there:
            mark = "[]" if kind.startswith("[]") else ".{}" if kind.startswith("{}") else ""
            yield from alone(one, here, other, there, f"{at}{name}{mark}.")


def fields_at(schema: Schema, root: str, path: str) -> list[str]:
    """Return the fields of the struct at a path; [] for a list, a map, or what is not there."""
    kind = f"#{root}"
    for name in path.replace(".{}", "").replace("[]", "").split("."):
        kind = schema.get(target(kind) or "", {}).get(name, "")
    return sorted(schema.get(target(kind) or "", {})) if kind.startswith("#") else []
