"""Inspect kustomizations to find their patches, and objects that exist only after a build."""

import functools
import os
import re

from pawl.core import user_files
from pawl.core.documents.trees import Unparsable, from_yaml
from pawl.core.formats.yaml_node import nodes_at

NAMES = ("kustomization.yaml", "kustomization.yml", "Kustomization")
_BUILDS = re.compile(
    rb"helmChart|://|github\.com/|^(?:patches|replacements|generators|transformers)", re.M
)
_COMMENT = re.compile(rb"(?:^|\s)#.*")
"""Matches YAML comments, which often contain a schema URL that is not a remote resource."""
_LOGIN = re.compile(r"(?<=://)[^/]*@")
"""Matches credentials in a remote resource URL. The query string can also contain a token."""
_PATCHES = ("patches[].path", "patchesStrategicMerge[]", "patchesJson6902[].path")
_SELECT = ("transformers[]", "replacements[].path")
_RESOURCE_FIELDS = ("resources[]", "bases[]", "components[]")
_GENERATOR_FIELDS = ("helmCharts", "helmChartInflationGenerator", "generators")
"""Kustomization fields that generate objects (kustomize, api/types/kustomization.go)."""
_SEARCH_DEPTH = 3
"""The number of directory levels to search for a patch's kustomization, including its own."""


def requires_build(path: str, data: bytes) -> bool:
    """Return whether the file is a kustomization that uses patches, charts or remote resources.

    In that case no file contains the objects in the form in which they are applied.
    """
    return os.path.basename(path) in NAMES and bool(_BUILDS.search(_COMMENT.sub(b"", data)))


def first_unread_source(path: str, read: frozenset[str]) -> str:
    """Describe the first input of a kustomization that provides objects but was not linted. Return
    "" if all inputs were linted.

    The source can be a Helm chart, a remote resource or another directory.

    Args:
        read: The real paths of the files that were read.
    """
    try:
        documents = list(from_yaml(user_files.read_if_possible(path)))
    except Unparsable:
        return "its resources"
    for document in documents:
        for key in _GENERATOR_FIELDS:
            if (found := document.get(key)) and not found.is_empty:
                return f"its {key}"
        for name in (
            n.text() for field_path in _RESOURCE_FIELDS for n in nodes_at(document, field_path)
        ):
            if not name.isprintable():
                return "its resources"
            real = os.path.realpath(os.path.join(os.path.dirname(path), name))
            if read.isdisjoint((real, *(os.path.join(real, each) for each in NAMES))):
                return _LOGIN.sub("", name.partition("?")[0])
    return ""


def is_patch(path: str) -> bool:
    """Return whether a kustomization lists the file as a patch, which is only a partial object."""
    real = os.path.realpath(path)
    directory = os.path.dirname(real)
    for _ in range(_SEARCH_DEPTH):
        if real in _files(directory):
            return True
        directory = os.path.dirname(directory)
    return False


def merge_patches(directory: str) -> frozenset[str]:
    """Return the patch files that the kustomization matches by apiVersion, kind and name."""
    return _files(directory, without_target=True)


def transformer_files(directory: str) -> frozenset[str]:
    """Return the files that define the kustomization's transformers and replacements."""
    return _files(directory, _SELECT)


@functools.cache
def _files(
    directory: str, field_paths: tuple[str, ...] = _PATCHES, *, without_target: bool = False
) -> frozenset[str]:
    found = set()
    for name in NAMES:
        try:
            documents = list(from_yaml(user_files.read_if_possible(os.path.join(directory, name))))
        except Unparsable:
            continue
        for field_path in field_paths:
            holder, _, key = field_path.rpartition("[]")
            for document in documents:
                for node in nodes_at(document, f"{holder}[]"):
                    file = node.get(key[1:]) if key else node
                    if without_target and node.get("target"):
                        continue
                    if file and isinstance(file.value, str) and file.value.isprintable():
                        found.add(os.path.realpath(os.path.join(directory, file.value)))
    return frozenset(found)
