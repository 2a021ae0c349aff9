"""Find kustomize selectors and predict how changing an object's apiVersion affects them.

A kustomization selects patch targets by group, version and kind. If a target matches no object,
kustomize silently drops the patch. A strategic merge patch must have the same apiVersion as its
object, or the build fails. Flux and Argo CD accept the same patches in their custom resources.

A name selector matches an object's original name and every name that it has had during the build
(kustomize, api/resmap/reswrangler.go, `Select`).
"""

import contextlib
import os
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from pawl.check.adapters.manifests import kustomize
from pawl.core import user_files
from pawl.core.documents.trees import Unparsable, from_yaml
from pawl.core.formats.yaml_node import Node, nodes_at
from pawl.core.model.facts.flags import parse_bool

_SELECTOR_HINT = re.compile(
    rb"""(?<![\w./-])(?:version|group|objref|patch\w*|targets?|name(?:Prefix|Suffix)"""
    rb"""|commonLabels|includeSelectors)["']?\s*:|Transformer"""
)
_PLAIN = re.compile(r"(?:[\w|-]|\.\*?)*")
_NAME = re.compile(r"[\w.:-]*")
_RENAMES = re.compile(rb"/metadata(?:/name)?(?![\w/])")
_FILES = (".yaml", ".yml", *kustomize.NAMES)
_TARGET_KEYS = frozenset(
    ("group", "version", "kind", "name", "namespace", "labelSelector", "annotationSelector")
)
"""The keys of a kustomize patch target (kustomize, api/types/selector.go)."""
_COMMON_LABEL_KINDS = (("apps", "Deployment"), ("networking.k8s.io", "NetworkPolicy"))
"""Kinds for which kustomize adds commonLabels to the label selector only in their new API group,
and not in the old `extensions` group.

Source: kustomize, api/internal/konfig/builtinpluginconsts/commonlabels.go.
"""


@dataclass(frozen=True, slots=True)
class Selection:
    """A selector in a kustomization, with its file and line.

    For a patch target, `group`, `version`, `kind` and `name` are regular expressions that must
    match in full, and "" matches any value.

    Attributes:
        patch: The selector is a merge patch, either inline or in its own file, and identifies
            exactly one object.
        writes: The selected objects are modified.
        renames: The selected objects may be renamed.
    """

    path: str
    line: int
    group: str
    version: str
    kind: str
    name: str
    patch: bool = False
    writes: bool = False
    renames: bool = False

    def matches_type(self, api_version: str, kind: str) -> bool | None:
        """Return whether the kustomize selector matches this apiVersion and kind, or None if the
        selector's pattern is too complex to evaluate."""
        group, _, version = api_version.rpartition("/")
        if self.patch:
            return (self.group, self.version, self.kind) == (group, version, kind)
        pairs = ((self.group, group), (self.version, version), (self.kind, kind))
        fits = [not pattern or _full_match(pattern, text) for pattern, text in pairs]
        return False if False in fits else None if None in fits else True

    def loses(self, api_version: str, kind: str, new: str) -> bool:
        """Return whether the kustomize selector may match an object now but would stop matching it
        if its apiVersion changed to `new`."""
        group, _, version = new.rpartition("/")
        pairs = ((self.group, group), (self.version, version))
        after = all(not pattern or _full_match(pattern, text) for pattern, text in pairs)
        return self.matches_type(api_version, kind) is not False and (self.patch or not after)

    def may_match_name(self, name: str, *, affixed: bool) -> bool:
        """Return whether the kustomize selector may match an object with this name.

        Set `affixed` if kustomize may have added a prefix or suffix to the name.
        """
        if affixed and (name in self.name or not _NAME.fullmatch(self.name)):
            return True
        if self.patch:
            return self.name == name
        return not self.name or _full_match(self.name, name) is not False


def _full_match(pattern: str, text: str) -> bool | None:
    """Return whether the pattern matches the whole text, or None if it is too complex to evaluate.

    Only words, `|` and a few `.*` are supported. Go regular expressions run in linear time, but
    Python's can backtrack for much longer.
    """
    if not _PLAIN.fullmatch(pattern) or pattern.count("*") > 3:
        return None
    return bool(re.fullmatch(pattern, text))


class Selections:
    """All kustomize selectors in a set of directories, each with the resolved path of the file that
    defines it.

    References between kustomizations are not followed, so any selector may apply to any object.

    Args:
        trees: Directories to search recursively.
        flat_directories: Directories to search without their subdirectories.
        skipped: Directory names to ignore.
    """

    def __init__(
        self, trees: Iterable[str], flat_directories: Iterable[str], skipped: Iterable[str]
    ) -> None:
        self.selectors: list[Selection] = []
        self._affixed = False
        for tree in trees:
            for directory, below, names in os.walk(os.path.realpath(tree)):
                below[:] = [d for d in below if d not in skipped]
                self._directory(directory, names)
        for directory in flat_directories:
            self._directory(os.path.realpath(directory), os.listdir(directory))

    def matching_name(self, api_version: str, kind: str, name: str) -> list[Selection]:
        """Return the kustomize selectors that may match an object's name. If a patch may rename the
        object, return all selectors."""
        found = [s for s in self.selectors if s.may_match_name(name, affixed=self._affixed)]
        renamed = any(s.renames and s.matches_type(api_version, kind) is not False for s in found)
        return self.selectors if renamed else found

    def _directory(self, directory: str, names: Iterable[str]) -> None:
        for name in names:
            if name.endswith(_FILES):
                self._file(os.path.join(directory, name))
            if name in kustomize.NAMES:
                for file in kustomize.merge_patches(directory):
                    self.selectors += _patches(_read(file), file)
                for file in kustomize.transformer_files(directory):
                    if not file.endswith(_FILES):
                        self._file(file)

    def _file(self, path: str) -> None:
        todo = _read(path, _SELECTOR_HINT)
        seen: dict[int, Node] = {}
        while todo:
            here = todo.pop()
            if id(here) in seen:
                continue
            seen[id(here)] = here  # keep a reference so that the id is not reused
            if isinstance(here.value, str):
                inner = (
                    [*_documents(here.value.encode(), here.line)] if "kind" in here.value else []
                )
                self.selectors += _patches(inner, path, here.line)
                todo += (n for n in inner if n.text("kind").endswith("Transformer"))
                continue
            self._affixed |= _adds_name_affix(here)
            self.selectors += _selections(here, path)
            # An explicit target takes precedence over the type and name inside the patch.
            if not _is_target(here.get("target")):
                todo += here.children()


def _adds_name_affix(node: Node) -> bool:
    """Return whether a kustomization or transformer adds a prefix or suffix to object names."""
    transforms = node.text("kind").endswith(("PrefixTransformer", "SuffixTransformer"))
    return transforms or bool(node.text("namePrefix") or node.text("nameSuffix"))


def _is_target(node: Node | None) -> bool:
    return node is not None and isinstance(node.value, dict) and node.value.keys() <= _TARGET_KEYS


def _selections(here: Node, path: str) -> Iterator[Selection]:
    """Yield the kustomize selectors that a YAML mapping defines directly, ignoring nested
    mappings."""
    target, directory = here.get("target"), os.path.dirname(path)
    file = os.path.join(directory, here.text("path")) if here.text("path").isprintable() else ""
    if target and _is_target(target):
        if here.get("patch") or here.get("jsonOp") or here.text("path"):
            yield _selection(target, path, writes=True, renames=_renames(here, file))
        elif target.text("group") or target.text("version"):
            yield _selection(target, path)
    elif here.text("kind") in ("PatchTransformer", "PatchStrategicMergeTransformer"):
        names = [n.text() for n in nodes_at(here, "paths[]") if n.text().isprintable()]
        for patch_file in (file, *(os.path.join(directory, name) for name in names)):
            yield from _patches(_read(patch_file), os.path.realpath(patch_file))
    if (select := here.get("select")) and _is_target(select):  # the target of a replacement
        renames = any(
            n.text() in ("metadata", "metadata.name") for n in nodes_at(here, "fieldPaths[]")
        )
        yield _selection(select, path, writes=True, renames=renames or not here.get("fieldPaths"))
    if here.text("group") or (here.text("version") and here.text("kind")):
        yield _selection(here, path)
    for other in (*nodes_at(here, "reject[]"), *nodes_at(here, "source")):
        if other.text("version") and (_is_target(other) or here.get("targets")):
            yield _selection(other, path)
    if reference := here.get("objref"):  # a kustomize variable, whose object must exist
        yield from _patches([_reference_as_object(reference)], path, reference.line, writes=False)
    yield from _patches(nodes_at(here, "patchesStrategicMerge[]"), path)  # inline patches in Flux
    labels = here.get("commonLabels") or here.get("includeSelectors")
    if (
        labels
        and parse_bool(str(labels.value)) is not False
        and os.path.basename(path) in kustomize.NAMES
    ):
        yield from (
            Selection(path, labels.line, g, "", kind, "") for g, kind in _COMMON_LABEL_KINDS
        )


def _selection(node: Node, path: str, *, writes: bool = False, renames: bool = False) -> Selection:
    group, version, kind, name = map(node.text, ("group", "version", "kind", "name"))
    return Selection(path, node.line, group, version, kind, name, writes=writes, renames=renames)


def _renames(patch: Node, file: str) -> bool:
    """Return whether a kustomize patch may rename the object that it modifies. `file` is the path
    of the patch file."""
    texts = [patch.text("patch"), patch.text("jsonOp")]
    texts += (n.text() for n in nodes_at(patch, "patch[].path"))
    patch_text = b"\n".join((*(text.encode() for text in texts), user_files.read_if_possible(file)))
    return bool(patch.get("options", "allowNameChange") or _RENAMES.search(patch_text))


def _reference_as_object(reference: Node) -> Node:
    """Convert an object reference to a minimal object with `metadata.name`."""
    name = reference.get("name") or Node("", reference.line)
    return Node({**_fields(reference), "metadata": Node({"name": name}, name.line)}, reference.line)


def _fields(node: Node) -> dict[str, Node]:
    return node.value if isinstance(node.value, dict) else {}


def _read(path: str, prefilter: re.Pattern[bytes] | None = None) -> list[Node]:
    """Return a file's YAML documents, or [] if it is unreadable or does not match `prefilter`."""
    data = user_files.read_if_possible(path)
    return [*_documents(data)] if prefilter is None or prefilter.search(data) else []


def _documents(data: bytes, line: int = 1) -> Iterator[Node]:
    with contextlib.suppress(Unparsable):
        yield from from_yaml(data, line)


def _patches(
    nodes: Iterable[Node], path: str, line: int = 0, *, writes: bool = True
) -> Iterator[Selection]:
    for node in nodes:
        group, _, version = node.text("apiVersion").rpartition("/")
        if version and node.text("kind"):
            yield Selection(
                path, line or node.line, group, version, node.text("kind"),
                node.text("metadata", "name"), patch=True, writes=writes,
            )  # fmt: skip
