"""Parses the YAML of Helm charts and releases."""

import re
from collections.abc import Collection, Iterator
from typing import Any

from pawl.core.documents import values
from pawl.core.documents.trees import Unparsable
from pawl.core.model.errors import StepFailed

_SEPARATOR = re.compile(r"^---", re.MULTILINE)


def documents(text: str) -> list[dict[str, Any]]:
    """Return the mappings in a YAML stream. Raises `StepFailed` without quoting the text."""
    try:
        # In values.yaml, a null declares a value that has no default.
        found = values.documents(text.encode(errors="replace"), keep_nulls=True)
        return [each for _, each in found if isinstance(each, dict)]
    except Unparsable:
        raise StepFailed("the Helm chart contains YAML that pawl cannot parse") from None


def objects(manifest: str) -> Iterator[dict[str, Any]]:
    """Yield the Kubernetes objects of a manifest, including the items of lists."""
    for document in documents(manifest):
        is_list = str(document.get("kind")).endswith("List") and "items" in document
        for item in (document["items"] or ()) if is_list else (document,):
            if isinstance(item, dict) and "kind" in item and isinstance(item.get("metadata"), dict):
                yield item


def objects_of(manifest: str, kinds: Collection[str]) -> Iterator[dict[str, Any]]:
    """Yield the objects of these kinds in a release's manifest."""
    # Every observation calls this, and parsing a release's CRDs can take a second.
    mention = re.compile(rf"""kind["']? *: *["']?({"|".join(kinds)})\b""")
    for text in filter(mention.search, _SEPARATOR.split(manifest)):
        yield from (item for item in objects(text) if item["kind"] in kinds)


def object_names(
    manifest: str, kinds: Collection[str], namespace: str
) -> set[tuple[str, str, str]]:
    """Return (namespace, kind, name) for the objects of these kinds in a release's manifest."""
    names = set()
    for item in objects_of(manifest, kinds):
        meta = item["metadata"]
        names.add((str(meta.get("namespace") or namespace), item["kind"], str(meta.get("name"))))
    return names
