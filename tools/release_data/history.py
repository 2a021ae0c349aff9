"""Store the OpenAPI fields of all minor versions in a single file.

`extracts/schemas.json` maps definition -> field -> [[type, first minor, last minor], …]. `at`
reconstructs the exact schema of one minor version, for comparison with a new extraction.
"""

from pathlib import Path

from .extract import EXTRACTS, load_spans
from .openapi import Schema

History = dict[str, dict[str, list[list[str | int]]]]

FILE: Path = EXTRACTS / "schemas.json"
_EXISTS = ""
"""The placeholder field name that records the existence of the definition itself."""


def merge(schemas: dict[int, Schema]) -> History:
    out: History = {}
    for minor, schema in sorted(schemas.items()):
        for definition, fields in schema.items():
            entry = out.setdefault(definition, {})
            for field, kind in {_EXISTS: "", **fields}.items():
                spans = entry.setdefault(field, [])
                if spans and spans[-1][0] == kind and spans[-1][2] == minor - 1:
                    spans[-1][2] = minor
                else:
                    spans.append([kind, minor, minor])
    return {d: dict(sorted(f.items())) for d, f in sorted(out.items())}


def at(history: History, minor: int) -> Schema:
    out: Schema = {}
    for definition, fields in history.items():
        present = {
            field: str(kind)
            for field, spans in fields.items()
            for kind, first, last in spans
            if int(first) <= minor <= int(last)
        }
        if _EXISTS in present:
            del present[_EXISTS]
            out[definition] = present
    return out


def load() -> History:
    history: History = load_spans(FILE)
    return history
