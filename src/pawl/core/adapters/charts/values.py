"""Reads a packaged Helm chart, and finds the values that it no longer has."""

import re
import tarfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pawl.core.adapters.kube.helm_manifests import documents, objects
from pawl.core.formats import crds

Key = tuple[str, ...]


@dataclass(frozen=True)
class ChartSource:
    """A chart's default values, the text of all templates, and the APIs of its `crds/` directory,
    which the templates may require."""

    defaults: dict[str, Any]
    templates: str
    apis: frozenset[str] = frozenset()

    def has_value(self, key: Key) -> bool:
        """Return whether the chart has a default for a key, or a template that names it."""
        parent = self.default(key[:-1])
        if isinstance(parent, dict) and key[-1] in parent:
            return True
        return bool(re.search(_reference(key) + r"\b", self.templates))

    def is_free_form(self, key: Key) -> bool:
        """Return whether the chart may pass on any keys below this one, as for annotations."""
        return not self.default(key) or bool(
            re.search(rf"to(Yaml|Json) \$?{_reference(key)}[ )}}]", self.templates)
        )

    def default(self, key: Key) -> object:
        node: object = self.defaults
        for name in key:
            node = node.get(name) if isinstance(node, dict) else None
        return node


def _reference(key: Key) -> str:
    """Return the pattern of `.Values.a.b`, which can also be written as `(.Values.a).b`."""
    return r"\.Values" + "".join(rf"\)?\.{re.escape(name)}" for name in key)


def read_source(archive: Path) -> ChartSource:
    """Read a packaged chart with its subcharts."""
    files = {}
    with tarfile.open(archive) as tar:
        for member in tar:
            if member.isfile() and (file := tar.extractfile(member)):
                files[member.name.partition("/")[2]] = file.read().decode(errors="replace")
    templates = "\n".join(text for name, text in files.items() if "templates/" in name)
    apis: set[str] = set()
    for name, text in files.items():
        if name.startswith("crds/") and name.endswith((".yaml", ".yml", ".json")):
            apis.update(*(crds.apis(item) for item in objects(text) if item["kind"] == crds.KIND))
    return ChartSource(_defaults(files, ""), templates, frozenset(apis))


def _defaults(files: Mapping[str, str], directory: str) -> dict[str, Any]:
    def read(name: str) -> dict[str, Any]:
        return next(iter(documents(files.get(directory + name, ""))), {})

    defaults = read("values.yaml")
    for dependency in read("Chart.yaml").get("dependencies") or ():
        subchart = _defaults(files, f"{directory}charts/{dependency['name']}/")
        defaults = _merge({dependency.get("alias") or dependency["name"]: subchart}, defaults)
    return defaults


def _merge(base: dict[str, Any], overrides: dict[str, Any]) -> dict[str, Any]:
    merged = base | overrides
    for name in base.keys() & overrides.keys():
        if isinstance(base[name], dict) and isinstance(overrides[name], dict):
            merged[name] = _merge(base[name], overrides[name])
    return merged


def removed_values(
    values: object, old: ChartSource, new: ChartSource, parent: Key = ()
) -> Iterator[str]:
    """Yield the keys in `values`, such as "a.b", that change a default of the old chart, and that
    the new one lacks."""
    if not isinstance(values, dict):
        return
    for name, value in values.items():
        key = (*parent, name)
        if new.has_value(key):
            yield from removed_values(value, old, new, key)
        elif old.has_value(key) and not (parent and new.is_free_form(parent)):
            default = {name: old.default(key)}
            if _merge(default, {name: value}) != default:
                yield ".".join(key)
