"""Build the release data tables by comparing the extracts of all minor versions.

If two sources disagree (a lifecycle tag and the served APIs, upstream's feature gate list and the
source, or two schema sets), the release's actual behavior wins and the conflict is recorded in
`disagreements.json`.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from . import conversions, extract, history, new_fields, openapi, scheme, shapes
from .sources import ETCD, FIRST_MINOR, LAST_MINOR

Row = dict[str, Any]
DATA = Path(__file__).resolve().parents[2] / "src/pawl/core/release_data/data"
CURATED = Path(__file__).resolve().parent / "curated"
MINORS = range(FIRST_MINOR, LAST_MINOR + 1)

ALWAYS_ON = ("apiextensions.k8s.io", "apiregistration.k8s.io")
"""API groups that are always served, because they are not in the resource configuration."""

_DEFINITION = {
    "": "core",
    "apiextensions.k8s.io": "apiextensions-apiserver.pkg.apis.apiextensions",
    "apiregistration.k8s.io": "kube-aggregator.pkg.apis.apiregistration",
    "internal.apiserver.k8s.io": "apiserverinternal",
}

NO_DEFAULT = re.compile(
    r"^kube-apiserver (audit-(log|webhook)-batch-|requestheader-)"
    r"|^kube-controller-manager controllers$"
)
"""Flags whose default cannot be derived, because their options struct has several defaults.

They were found by comparison with the binaries' --help output.
"""

ADDED_EARLIER = re.compile(
    r"default-.+-toleration-seconds|aggregator-reject-forwarding-redirect"
    r"|v|vmodule|log-flush-frequency|AdmissionConfiguration"
)
"""Flags and configuration kinds that all supported versions accept, although older extracts lack
them. They were registered in another package, or backported to patch releases."""

PARTIALLY_LINKED = {"kubeadm", "controller-manager"}
"""Feature packages that only some components link, according to the binaries' --help output.

kube-scheduler 1.36 and 1.37 accept no controller-manager gate. In 1.25, only the controller
managers accept them.
"""

PLUGIN_GATES = {"kubernetes.io/git-repo": "GitRepoVolumeDriver"}
"""The feature gate that disables each volume plugin. A plugin counts as removed once its gate is
off by default, like an API."""


def stage(version: str) -> str:
    return "alpha" if "alpha" in version else "beta" if "beta" in version else "GA"


def text(minor: int | None) -> str:
    return "" if minor is None else f"1.{minor}"


def cite(source: str, minor: int) -> str:
    """Return a row's source with the last release that has it. The newest release is not named,
    because every row would then change with each new minor version."""
    return source if minor == LAST_MINOR else f"{source} v1.{minor}.0"


class Builder:
    """Builds the tables from the extracts. `build` returns the rows by table name."""

    def __init__(self) -> None:
        self.facts = {n: extract.load(n) for n in MINORS}
        self.history = history.load()
        self.schemas = {n: history.at(self.history, n) for n in MINORS}
        self.scheme = scheme.load()
        self.validate: dict[str, list[int]] = json.loads(
            (extract.EXTRACTS / "validate.json").read_bytes()
        )
        self.releases: dict[str, Any] = json.loads(
            (extract.EXTRACTS / "releases.json").read_bytes()
        )
        self.notes: dict[str, Any] = json.loads((extract.EXTRACTS / "notes.json").read_bytes())
        self.disagreements: list[Row] = []

    def build(self) -> dict[str, list[Row]]:
        tables = {
            "apis": self.apis(),
            "addons": json.loads((CURATED / "addons.json").read_bytes()),
            "conversions": self.conversions(),
            "fields": self.fields(),
            "gates": self.gates(),
            "flags": self.flags(),
            "plugins": self.plugins(),
            "configurations": self.configurations(),
            "in_tree": self.in_tree(),
            "requirements": self.requirements(),
            "releases": self.releases_table(),
            "notes": self.notes["notes"],
        }
        kinds = {
            definition: kind
            for n in MINORS
            for kind, row in self.facts[n]["kinds"].items()
            if row["what"] == "object" and (definition := self.definition(kind, n))
        }
        tables["new_fields"] = new_fields.table(self.history, kinds, tables["gates"])
        for row in (*tables["flags"], *tables["configurations"]):
            if ADDED_EARLIER.fullmatch(row.get("flag") or row["kind"]):
                row["added"] = ""
        tables["disagreements"] = sorted(
            self.disagreements, key=lambda r: (r["table"], r["subject"], r["minor"])
        )
        return tables

    # -- APIs ------------------------------------------------------------------------------------

    def served(self, kind: str, minor: int) -> bool:
        """Return whether a minor version serves a kind without --runtime-config."""
        row = self.facts[minor]["kinds"].get(kind)
        if row is None:
            return False
        group, version, _ = kind.split("/")
        if group in ALWAYS_ON:
            return True
        lists = self.facts[minor]["served"]
        resource = f"{group}/{version}/{row['resource']}"
        if resource in lists["on"]:
            return True
        return f"{group}/{version}" in lists["on"] and resource not in lists["off"]

    def definition(self, kind: str, minor: int) -> str | None:
        group, version, name = kind.split("/")
        prefix = _DEFINITION.get(group, group.split(".")[0])
        full = f"{prefix}.{version}.{name}"
        return full if full in self.schemas[minor] else None

    def apis(self) -> list[Row]:
        names = sorted({kind for n in MINORS for kind in self.facts[n]["kinds"]})
        self._lifetimes = {kind: self._lifetime(kind) for kind in names}
        rows = [self._api(kind) for kind in names]
        self._crosscheck(names)
        return [r for r in rows if r["removed"] == "" or int(r["removed"][2:]) > FIRST_MINOR]

    def _lifetime(self, kind: str) -> Row:
        present = [n for n in MINORS if kind in self.facts[n]["kinds"]]
        default = [n for n in MINORS if self.served(kind, n)]
        removed_in = max(default or present) + 1
        what = self.facts[present[-1]]["kinds"][kind]["what"]
        tagged = self._tags(kind)[1].get("removed", "")
        if what == "subresource" and tagged and int(tagged[2:]) > removed_in:
            # If a path accepts several types (policy/v1 and v1beta1 Eviction), OpenAPI lists only
            # the newest. The server decodes the others until the removal in their lifecycle tag.
            self._record_conflict(
                "apis",
                kind,
                text(removed_in),
                "openapi names another type from this minor on",
                f"the lifecycle tag: removed in {tagged}",
            )
            removed_in = int(tagged[2:])
        # An API counts as removed once it is no longer served by default. The row's source records
        # how much longer --runtime-config can enable it.
        return {
            "present": present,
            "default": default,
            "removed": removed_in if removed_in <= LAST_MINOR else None,
            "what": what,
            "resource": self.facts[present[-1]]["kinds"][kind]["resource"],
        }

    def _tags(self, kind: str) -> tuple[int | None, dict[str, str]]:
        """Return a kind's newest lifecycle tags, because upstream has postponed some dates."""
        for n in reversed(MINORS):
            if kind in self.facts[n]["lifecycle"]:
                return n, self.facts[n]["lifecycle"][kind]
        return None, {}

    def _api(self, kind: str) -> Row:
        group, version, name = kind.split("/")
        lifetime = self._lifetimes[kind]
        seen, tags = self._tags(kind)
        removed = lifetime["removed"]
        first = lifetime["present"][0]
        source = [cite("openapi", lifetime["present"][-1])]
        if removed:
            source.append(f"absent v1.{removed}.0")
            if lifetime["default"] and lifetime["present"][-1] >= removed:
                source = [
                    f"off by default from v1.{removed}.0 (resource configuration), "
                    f"gone from openapi in v1.{lifetime['present'][-1] + 1}.0"
                ]
        introduced = text(first) if first > FIRST_MINOR else tags.get("introduced", "")
        if not introduced and (known := self.validate.get(kind)) and known[0] > 11:
            introduced = text(known[0])
        if seen:
            source.append(cite("lifecycle tags", seen))
        announced = tags.get("removed", "")
        if removed and announced and announced != text(removed):
            self._record_conflict(
                "apis",
                kind,
                text(removed),
                f"lifecycle tag says removed in {announced}",
                f"the release serves it last in 1.{removed - 1}",
            )
        if first > FIRST_MINOR and tags.get("introduced", text(first)) != text(first):
            self._record_conflict(
                "apis",
                kind,
                text(first),
                f"lifecycle tag says introduced in {tags['introduced']}",
                f"the release serves it first in {text(first)}",
            )
        candidates = self._candidates(kind) if removed or tags.get("deprecated") else []
        best = next((c for c in candidates if not c["until"]), None)
        behavior = self._behavior(kind)
        return {
            "group": group,
            "version": version,
            "kind": name,
            "resource": lifetime["resource"],
            "what": lifetime["what"],
            "stage": stage(version),
            "default_served": bool(lifetime["default"]),
            "introduced": introduced,
            "served_from": text(lifetime["default"][0]) if lifetime["default"] else "",
            "deprecated": tags.get("deprecated", ""),
            "removed": text(removed),
            "announced": announced if not removed else "",
            "unreadable": text(self._unreadable(kind)) if lifetime["what"] == "object" else "",
            "replacement": best["api"] if best else "",
            "field_compatible": best["compatible"] if best else None,
            "candidates": candidates,
            "behavior": behavior.get("behavior", ""),
            "source": "; ".join(source),
        } | ({"needs_manual_migration": True} if behavior.get("needs_manual_migration") else {})

    def _unreadable(self, kind: str) -> int | None:
        """Return the first minor version that cannot decode objects stored in this API version."""
        spans = self.scheme.get(kind)
        return spans[-1][1] + 1 if spans and spans[-1][1] < LAST_MINOR else None

    def _behavior(self, kind: str) -> dict[str, str]:
        curated: list[dict[str, str]] = json.loads((CURATED / "behavior.json").read_bytes())
        return next((row for row in curated if row["kind"] == kind), {})

    def _candidates(self, kind: str) -> list[Row]:
        """Return the possible replacements for a kind: stable before beta, and newer before older.

        `from` and `until` bound the minor versions that serve each by default, so that a chain of
        removed replacements resolves for any target.
        """
        group, version, name = kind.split("/")
        wanted = {
            k for k in self._lifetimes if k.split("/")[0] == group and k.split("/")[2] == name
        }
        step, hops = kind, 0
        while hops < 6:  # follow the tags, for replacements in another group
            _, tags = self._tags(step)
            replacement = tags.get("replacement", "")
            if replacement.endswith("List"):  # the tag of IngressClass v1beta1 is wrong
                replacement = replacement.removesuffix("List")
            if not replacement or replacement not in self._lifetimes:
                break
            wanted |= {
                k
                for k in self._lifetimes
                if k.split("/")[0] == replacement.split("/")[0]
                and k.split("/")[2] == replacement.split("/")[2]
            }
            step, hops = replacement, hops + 1
        wanted.discard(kind)
        order = {"GA": 2, "beta": 1, "alpha": 0}
        out = []
        for other in wanted:
            lifetime = self._lifetimes[other]
            other_group, other_version, other_kind = other.split("/")
            if (
                not lifetime["default"]
                or lifetime["what"] == "subresource" != self._lifetimes[kind]["what"]
            ):
                continue
            gv = f"{other_group}/{other_version}" if other_group else other_version
            if lifetime["default"][0] <= self._lifetimes[kind]["present"][0] and (
                order[stage(other_version)] < order[stage(version)]
            ):
                continue
            compatible = self._compatible(kind, other)
            out.append(
                (
                    (-order[stage(other_version)], -lifetime["default"][0], other),
                    {
                        "api": gv if other_kind == name else f"{gv} {other_kind}",
                        "from": text(lifetime["default"][0]),
                        "until": text(lifetime["removed"]),
                        "compatible": compatible,
                    },
                )
            )
        return [row for _, row in sorted(out, key=lambda pair: pair[0])]

    def _compatible(self, old: str, new: str) -> bool | None:
        """Return whether two kinds have compatible schemas, or None if a schema is missing.

        The comparison uses the last minor version that has both kinds. If there is none, it uses
        the last version with the old kind and the next version with the new kind.
        """
        first: tuple[int, str] | None = None
        for n in reversed(MINORS):
            a, b = self.definition(old, n), self.definition(new, n)
            if b:
                first = (n, b)
            if a and first:
                at, name = (n, b) if b else first
                return not openapi.differences(self.schemas[n], a, self.schemas[at], name)
        return None

    def conversions(self) -> list[Row]:
        """Return the API pairs for which all differences are known."""
        rows = []
        for pair, found in conversions.load().items():
            old, _, new = pair.partition("=")
            if found["differences"] is not None:
                to = new.rpartition("/")[0].strip("/")
                tried = [_difference(d) for d in found["differences"]]
                rows.append(
                    {
                        "api": old,
                        "to": to,
                        "differences": [*self._by_schemas(old, new, tried), *_by_value(old, to)],
                        "source": "defaulting and conversion",
                    }
                )
        return rows

    def _by_schemas(self, old: str, new: str, tested: list[Row]) -> Iterator[Row]:
        """Add schema differences to those found by conversion tests.

        Compares the last minor version with the old API and the nearest one with the new API.
        """
        last, root = max((n, d) for n in MINORS if (d := self.definition(old, n)))
        _, near, other = min(
            (abs(n - last), n, d) for n in MINORS if (d := self.definition(new, n))
        )
        old_schema, new_schema = self.schemas[last], self.schemas[near]
        for d in tested:
            fields = shapes.fields_at(old_schema, root, d["path"]) if d["when"] == "empty" else []
            yield d | {"fields": fields} if fields else d
        tested_paths = [d["path"] for d in tested if d["when"] == "given"]
        for path in shapes.exclusive_fields(old_schema, root, new_schema, other):
            if not any(re.match(rf"{re.escape(path)}\b", p) for p in tested_paths):
                yield {"path": path, "when": "given"}
        for path in shapes.exclusive_fields(new_schema, other, old_schema, root):
            yield {"path": path, "when": "new"}

    def _crosscheck(self, names: Iterable[str]) -> None:
        last = max(minors[-1] for minors in self.validate.values())
        covered = [n for n in MINORS if n <= last]
        for kind in sorted({*names, *self.validate}):
            for n in covered:
                in_openapi, in_validate = (
                    self.definition(kind, n) is not None,
                    n in self.validate.get(kind, ()),
                )
                if in_openapi != in_validate and kind in self._lifetimes:
                    self._record_conflict(
                        "apis",
                        kind,
                        text(n),
                        "kubernetes-validate "
                        + ("defines it" if in_validate else "does not define it"),
                        "the release's own openapi " + ("does" if in_openapi else "does not"),
                    )

    def _record_conflict(
        self, table: str, subject: str, minor: str, rejected: str, used: str
    ) -> None:
        self.disagreements.append(
            {"table": table, "subject": subject, "minor": minor, "rejected": rejected, "used": used}
        )

    # -- fields ----------------------------------------------------------------------------------

    def fields(self) -> list[Row]:
        rows = []
        for n in list(MINORS)[1:]:
            before, after = self.schemas[n - 1], self.schemas[n]
            for definition in sorted(before.keys() & after.keys()):
                old, new = before[definition], after[definition]
                changed = [(f, "removed", n - 1) for f in old.keys() - new.keys()]
                changed += [
                    (f, "required", n)
                    for f, kind in new.items()
                    if kind.endswith("!") and not old.get(f, "").endswith("!")
                ]
                for field, change, schema_minor in sorted(changed):
                    where = self._field_paths(definition, field, schema_minor, n)
                    if where:
                        rows.append(
                            {
                                "minor": text(n),
                                "change": change,
                                "definition": definition,
                                "field": field,
                                "type": (old if change == "removed" else new)[field].rstrip("!"),
                                "where": where,
                                "source": f"openapi v1.{n - 1}.0 against v1.{n}.0",
                            }
                        )
        return rows

    def _field_paths(
        self, definition: str, field: str, schema_minor: int, n: int
    ) -> dict[str, list[str]]:
        """Return a field's paths by "group/version/Kind". The key "*" matches every kind."""
        if definition.endswith("meta.v1.ObjectMeta"):
            return {"*": [f"metadata.{field}"]}
        if definition.endswith(".meta.v1.ListMeta"):
            return {}
        where = {}
        for kind in sorted(self.facts[n]["kinds"].keys() & self.facts[n - 1]["kinds"].keys()):
            root = self.definition(kind, schema_minor)
            if (
                root
                and (
                    paths := sorted(
                        openapi.paths_to(self.schemas[schema_minor], root, (definition, field))
                    )
                )
                and (outside_metadata := [p for p in paths if not p.startswith("metadata.")])
            ):
                where[kind] = outside_metadata
        return where

    # -- gates -----------------------------------------------------------------------------------

    def gates(self) -> list[Row]:
        rows = []
        names = sorted({g for n in MINORS for g in self.facts[n]["gates"]})
        for name in names:
            present = [n for n in MINORS if name in self.facts[n]["gates"]]
            stages: list[Row] = []
            locked = ""
            packages: set[str] = set()
            for n in present:
                entry = self.facts[n]["gates"][name]
                packages |= set(entry["packages"])
                _, gate_stage, default, lock = entry["stages"][-1]
                if not stages or (stages[-1]["stage"], stages[-1]["default"]) != (
                    gate_stage,
                    default,
                ):
                    stages.append({"minor": text(n), "stage": gate_stage, "default": default})
                if lock and not locked:
                    locked = text(n)
                elif not lock:
                    locked = ""
            last = self._last_everywhere(name, present)
            removed = last + 1 if last < LAST_MINOR else None
            if gaps := [n for n in range(present[0], present[-1]) if n not in present]:
                self._record_conflict(
                    "gates",
                    name,
                    text(gaps[0]),
                    "not declared in this minor",
                    f"declared again in {text(next(n for n in present if n > gaps[0]))}",
                )
            rows.append(
                {
                    "name": name,
                    "components": components_of(packages),
                    "stages": stages,
                    "locked": locked,
                    "removed": text(removed),
                    "source": f"{', '.join(sorted(packages))} features "
                    + (f"v1.{present[0]}.0–v1.{last}.0" if removed else f"since v1.{present[0]}.0"),
                }
            )
        for n in MINORS:
            listed = set(self.facts[n]["listed_gates"])
            if listed:
                declared = {
                    g
                    for g, e in self.facts[n]["gates"].items()
                    if set(e["packages"]) - {"client-go", "kubeadm"}
                }
                for name in sorted(listed ^ declared):
                    self._record_conflict(
                        "gates",
                        name,
                        text(n),
                        "the release's own gate list "
                        + ("has it" if name in listed else "lacks it"),
                        "its source "
                        + ("declares it" if name in declared else "does not declare it"),
                    )
        return rows

    def _last_everywhere(self, name: str, present: list[int]) -> int:
        """Return the last minor version in which all components that had a feature gate accept it.

        kubeadm or the controller managers may keep a gate that the kubelet already rejects.
        """
        packages = {n: set(self.facts[n]["gates"][name]["packages"]) for n in present}
        last = max((n for n in present if packages[n] - PARTIALLY_LINKED), default=present[-1])
        if last < present[-1]:
            self._record_conflict(
                "gates",
                name,
                text(last + 1),
                f"{', '.join(sorted(packages[present[-1]]))} declares it until {text(present[-1])}",
                "removed: the other components refuse it",
            )
        return last

    # -- flags -----------------------------------------------------------------------------------

    def flags(self) -> list[Row]:
        rows = []
        for component in sorted(self.facts[FIRST_MINOR]["flags"]):
            rows += self._component_flags(
                component, {n: self.facts[n]["flags"][component] for n in MINORS}, text
            )
        curated: list[Row] = json.loads((CURATED / "flags.json").read_bytes())
        derived = {(row["component"], row["flag"]) for row in rows}
        rows += [row for row in curated if (row["component"], row["flag"]) not in derived]
        lines = sorted(ETCD)
        etcd = {i: extract_etcd(line)["flags"] for i, line in enumerate(lines)}
        rows += self._component_flags("etcd", etcd, lambda i: "" if i is None else lines[i])
        return rows

    def _component_flags(
        self, component: str, by: dict[int, Any], name_of: Callable[[int | None], str]
    ) -> list[Row]:
        rows = []
        last = max(by)
        for flag in sorted({f for found in by.values() for f in found}):
            present = [n for n in sorted(by) if flag in by[n]]
            defaults: list[Row] = []
            note, deprecated = "", None
            for n in present:
                row = by[n][flag]
                default = row.get("default")
                if NO_DEFAULT.match(f"{component} {flag}"):
                    default = None
                if default is not None and (not defaults or defaults[-1]["default"] != default):
                    defaults.append({"minor": name_of(n), "default": default})
                if "deprecated" in row:
                    note = row["deprecated"]
                    deprecated = n if deprecated is None else deprecated
                else:
                    deprecated, note = None, ""
            gaps = [n for n in range(present[0], present[-1]) if n not in present]
            if gaps:
                self._record_conflict(
                    "flags",
                    f"{component} --{flag}",
                    name_of(gaps[0]),
                    "not registered here",
                    f"registered again in {name_of(next(n for n in present if n > gaps[0]))}",
                )
            newest = by[present[-1]][flag]
            rows.append(
                {
                    "component": component,
                    "flag": flag,
                    "type": newest["type"],
                    "added": name_of(present[0]) if present[0] != min(by) else "",
                    "deprecated": name_of(deprecated),
                    "note": note,
                    "removed": name_of(present[-1] + 1) if present[-1] != last else "",
                    "defaults": defaults,
                    "source": newest["file"]
                    + ("" if present[-1] == last else f" {name_of(present[-1])}"),
                }
            )
        return rows

    # -- the rest --------------------------------------------------------------------------------

    def _spans(self, values: Callable[[int], Iterable[str]]) -> list[tuple[str, list[int]]]:
        found: dict[str, list[int]] = {}
        for n in MINORS:
            for value in values(n):
                found.setdefault(value, []).append(n)
        return sorted(found.items())

    def _bounds(self, present: list[int]) -> dict[str, str]:
        return {
            "added": text(present[0]) if present[0] != FIRST_MINOR else "",
            "removed": text(present[-1] + 1) if present[-1] != LAST_MINOR else "",
        }

    def plugins(self) -> list[Row]:
        rows = []
        for name, present in self._spans(lambda n: self.facts[n]["plugins"]["all"]):
            changes: list[Row] = []
            for n in present:
                on = name in self.facts[n]["plugins"]["on_by_default"]
                if not changes or changes[-1]["on"] != on:
                    changes.append({"minor": text(n), "on": on})
            rows.append(
                {
                    "plugin": name,
                    **self._bounds(present),
                    "default": changes,
                    "source": cite("pkg/kubeapiserver/options/plugins.go", present[-1]),
                }
            )
        return rows

    def configurations(self) -> list[Row]:
        def kinds(n: int) -> Iterable[str]:
            for api, names in self.facts[n]["configurations"].items():
                yield from (f"{api}/{kind}" for kind in names)

        return [
            {
                "group": name.split("/")[0],
                "version": name.split("/")[1],
                "kind": name.split("/")[2],
                **self._bounds(present),
                "source": cite("scheme registration", present[-1]),
            }
            for name, present in self._spans(kinds)
        ]

    def in_tree(self) -> list[Row]:
        rows = []
        for what, key in (("volume plugin", "volumes"), ("cloud provider", "clouds")):
            for name, present in self._spans(lambda n, key=key: self.facts[n][key]):
                row = {
                    "what": what,
                    "name": name,
                    **self._bounds(present),
                    "source": cite("k8s.io/kubernetes", present[-1])
                    + (" pkg/volume" if key == "volumes" else " pkg/cloudprovider/providers"),
                }
                rows.append(row | self._disabled_by_gate(name))
        return rows

    def _disabled_by_gate(self, plugin: str) -> Row:
        """Return the end-of-life information from a plugin's feature gate, if it has one."""
        gate = PLUGIN_GATES.get(plugin, "")
        stages = {n: g["stages"][-1] for n in MINORS if (g := self.facts[n]["gates"].get(gate))}
        off = [n for n, (_, _, on, _) in stages.items() if not on]
        if not off:
            return {}
        locked = next((n for n in off if stages[n][3]), None)
        source = f"off by default from v1.{off[0]}.0 (feature gate {gate})"
        if locked:
            source += f", locked off from v1.{locked}.0"
        return {"removed": text(off[0]), "source": source}

    def requirements(self) -> list[Row]:
        rows: list[Row] = json.loads((CURATED / "requirements.json").read_bytes())
        for n in MINORS:
            for key, value in self.facts[n]["etcd"].items():
                rows.append(
                    {
                        "on": "etcd",
                        "minor": text(n),
                        "requirement": key.replace("_", " "),
                        "value": value,
                        "source": f"k8s.io/kubernetes v1.{n}.0",
                    }
                )
            before = self.facts[n - 1]["kernel"] if n > FIRST_MINOR else {}
            for key, value in self.facts[n]["kernel"].items():
                if before.get(key) != value:
                    rows.append(
                        {
                            "on": "kernel",
                            "minor": text(n),
                            "requirement": words(key),
                            "value": value,
                            "source": f"pkg/util/kernel/constants.go v1.{n}.0",
                        }
                    )
        return rows

    def releases_table(self) -> list[Row]:
        rows: list[Row] = self.releases["rows"]
        return rows


def _by_value(old: str, to: str) -> list[Row]:
    """Return the differences of an API pair that depend on one value, which sampling would miss."""
    return [
        {"path": row["path"], "when": "value", "value": row["value"], "why": row["why"]}
        for row in json.loads((CURATED / "values.json").read_bytes())
        if old in row["apis"] and row.get("to", to) == to
    ]


def _difference(found: Row) -> Row:
    """Return a difference with its old and new default values formatted as text."""
    formatted = {
        name: "derived from other fields"
        if value == conversions.DERIVED_VALUE
        else json.dumps(value, separators=(", ", ": "))
        for name in ("was", "is")
        if (value := found.get(name)) is not None
    }
    return found | formatted


def words(camel: str) -> str:
    """Split a CamelCase name into words, keeping acronyms: "TCP fin timeout namespaced"."""
    parts = re.findall(r"NFTables|QoS|[A-Z]+(?=[A-Z][a-z])|[A-Z][a-z0-9]*|[A-Z]+", camel)
    first, *rest = ("nftables" if part == "NFTables" else part for part in parts)
    return " ".join([first, *(p if p.isupper() or p == "QoS" else p.lower() for p in rest)])


def components_of(packages: set[str]) -> list[str]:
    """Return the components that accept a feature gate, based on the package that registers it.

    The components share one registry and all link the common feature packages (verified against the
    binaries of the newest minor versions).
    """
    if packages == {"kubeadm"}:
        return ["kubeadm"]
    if packages == {"controller-manager"}:
        return ["kube-apiserver", "kube-controller-manager", "kube-proxy", "kubelet"]
    out = ["kube-apiserver", "kube-controller-manager", "kube-proxy", "kube-scheduler", "kubelet"]
    return [*out, "kubeadm"] if "kubeadm" in packages else out


def extract_etcd(line: str) -> dict[str, Any]:
    facts: dict[str, Any] = json.loads((extract.EXTRACTS / f"etcd-{line}.json").read_bytes())
    return facts


def encode(rows: list[Row]) -> bytes:
    """Encode a table with one row per line, so that Git diffs are readable."""
    lines = (json.dumps(row, ensure_ascii=False, separators=(",", ":")) for row in rows)
    return ("[\n" + ",\n".join(lines) + "\n]\n").encode()
