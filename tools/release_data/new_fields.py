"""Derive the API fields and values that need a Kubernetes version or a feature gate.

The OpenAPI history shows when a field was added, and its comment in k8s.io/api names its feature
gates. `extracts/field_gates.json` maps each minor to "definition.field" -> gates.
`curated/new_fields.json` adds the facts that exist only in the API server's code.
"""

import json
import re
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

from pawl.core.model.version_table import OLDEST_SUPPORTED

from . import extract, openapi, sources
from .history import History

Row = dict[str, Any]
FILE = extract.EXTRACTS / "field_gates.json"
CURATED = extract.EXTRACTS.parent / "curated/new_fields.json"
OLDEST = OLDEST_SUPPORTED.minor
_STRUCT = re.compile(r"^type (\w+) struct \{\n(.*?)^\}", re.M | re.S)
_FIELD = re.compile(r'((?:^\t//.*\n)+)\t\w.*json:"(\w+)', re.M)
_VERSION = re.compile(r"\.v\d\w*\.")
_TAG = re.compile(r"\+featureGate=([\w,]+)")
_PROSE = re.compile(r"(?=\b(\w+)\W+feature\b|feature[ -]?(?:gate|flag)\W+(\w+))", re.I)
_INLINED = {
    "VolumeSource": "Volume",
    "ProbeHandler": "Probe",
    "EphemeralContainerCommon": "EphemeralContainer",
}
"""The Go structs whose fields OpenAPI lists in another definition."""


def field_gates(minor: int) -> dict[str, list[str]]:
    """Return the feature gates that the comment of each field names in one minor version."""
    facts, found = extract.load(minor), {}
    api = sources.module("k8s.io/api", facts["sources"]["k8s.io/api"])
    for file in sorted(api.glob("*/v*/types*.go")):
        for struct, body in _STRUCT.findall(file.read_text()):
            definition = ".".join((*file.parts[-3:-1], _INLINED.get(struct, struct)))
            for comment, field in _FIELD.findall(body):
                tagged = [name for tag in _TAG.findall(comment) for name in tag.split(",")]
                names = tagged or ["".join(pair) for pair in _PROSE.findall(comment)]
                if gates := sorted(facts["gates"].keys() & names):
                    found[f"{definition}.{field}"] = gates
    return found


def table(history: History, kinds: Mapping[str, str], gates: list[Row]) -> list[Row]:
    """Return the new fields, and the fields that lead to them from the root of an object.

    Args:
        kinds: The "group/version/Kind" of each definition that is a stored object.
        gates: The rows of the feature gate table.

    Raises:
        LookupError: A curated entry matches nothing, or a new field of a stable API has no gate.
    """
    rows = list(_all_fields(history, kinds))
    reachable, size = set(kinds), 0
    while size != (size := len(reachable)):
        reachable |= {row["type"] for row in rows if row["definition"] in reachable}
    rows = [row for row in rows if row["definition"] in reachable]
    by_name = {f"{row['definition']}.{row['field']}": row for row in rows}
    for name, update in _documented_gates(history, gates):
        by_name.get(name, {}).update(update)
    for entry in json.loads(CURATED.read_bytes()):
        pattern = entry.pop("match")
        matches = [row for name, row in by_name.items() if fnmatchcase(name, pattern)]
        if not matches or set(entry.get("gates", ())) - {gate["name"] for gate in gates}:
            raise LookupError(f"{CURATED.name}: {pattern} names an unknown field or feature gate")
        for row in matches:
            if "values" in entry:
                rows.append(row | {"type": "", "added": ""} | entry)
            else:
                row.update(entry)
    if missing := [n for n, r in by_name.items() if _lacks_gates(r)]:
        raise LookupError(f"add the feature gates of these fields to {CURATED.name}: {missing}")
    recent = {gate["name"] for gate in gates if not _was_always_on(gate)}
    for row in rows:
        row["gates"] = [name for name in row.get("gates", ()) if name in recent]
    needed, size = {r["definition"] for r in rows if r["added"] or r["gates"]}, 0
    while size != (size := len(needed)):
        needed |= {row["definition"] for row in rows if row["type"] in needed}
    for row in rows:
        row["type"] = kinds.get(row["type"], row["type"]) if row["type"] in needed else ""
        row["definition"] = kinds.get(row["definition"], row["definition"])
    kept = (row for row in rows if row["added"] or row["gates"] or row["type"])
    return [{name: value for name, value in row.items() if value} for row in kept]


def _documented_gates(history: History, gates: list[Row]) -> Iterator[tuple[str, Row]]:
    """Yield the gates of each field, oldest minor first. A gate that is newer than the field
    controls only some of its values, so it is omitted."""
    gate_since = {gate["name"]: int(gate["stages"][0]["minor"][2:]) for gate in gates}
    field_since: dict[str, list[int]] = {}
    for definition, fields in history.items():
        for field, spans in fields.items():
            name = _VERSION.sub(".", f"{definition}.{field}")
            field_since.setdefault(name, []).append(int(spans[0][1]))
    for extracted in json.loads(FILE.read_bytes()).values():
        for name, named in extracted.items():
            since = min(field_since.get(_VERSION.sub(".", name), [0]))
            if own := [gate for gate in named if gate_since[gate] <= since]:
                yield name, {"gates": own, "source": "k8s.io/api"}


def _all_fields(history: History, kinds: Mapping[str, str]) -> Iterator[Row]:
    """Yield a row for each field, except for the status, which controllers write again."""
    for definition, fields in history.items():
        for field, spans in fields.items():
            first, kind = int(spans[0][1]), str(spans[-1][0])
            if int(spans[-1][2]) > OLDEST and not (field == "status" and definition in kinds):
                is_new = first > max(OLDEST, int(fields[""][0][1]))
                yield {
                    "definition": definition,
                    "field": field,
                    # OpenAPI has no fields for unions such as JSONSchemaPropsOrArray.
                    "type": re.sub(r"(?<=JSONSchemaProps)Or\w+", "", openapi.target(kind) or ""),
                    "is_map": kind.startswith("{}"),
                    "added": f"1.{first}" if is_new else "",
                    "source": f"openapi v1.{first}.0",
                }


def _lacks_gates(row: Row) -> bool:
    return bool(row["added"] and "gates" not in row and re.search(r"\.v\d\.", row["definition"]))


def _was_always_on(gate: Row) -> bool:
    """Return whether a feature gate is on by default in every supported version that has it."""
    earlier = [stage for stage in gate["stages"] if int(stage["minor"][2:]) <= OLDEST]
    return bool(earlier) and all(stage["default"] for stage in gate["stages"][len(earlier) - 1 :])
