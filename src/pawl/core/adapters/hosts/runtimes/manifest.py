"""Read and edit the image and flags in a static pod manifest.

Edits replace only the affected scalars in the text, which preserves comments, order and formatting.
Each edit is validated by parsing both texts completely: the documents must differ in the intended
change and in nothing else. An edit that fails this comparison raises `ManifestError`.
"""

import json
import posixpath
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, cast

import yaml

from pawl.core.documents.values import scalar
from pawl.core.documents.writing import TAG, child, compose, dump
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.etcd_flags import EXPERIMENTAL_PREFIX, GATES
from pawl.core.model.facts.flags import (
    EMULATED_VERSION,
    MAX_COMMAND_LENGTH,
    name_of,
    normalize,
    split,
)
from pawl.core.model.facts.images import digest_of, image_of, version_of

_GRACE = "terminationGracePeriodSeconds"
_BOM = "\ufeff"
_SHELLS = ("sh", "bash", "ash", "dash")
_STRING, _INTEGER = f"{TAG}str", f"{TAG}int"
_MAX_NODES = 20_000
"""The maximum number of YAML nodes in a static pod manifest after aliases are expanded. kubeadm's
manifests have about 300."""

_Edit = tuple[int, int, str]
"""A text edit, which consists of a start index, an end index and the replacement text."""


class ManifestError(StepFailed):
    """A static pod manifest cannot be read or edited safely. `reason` holds only the cause, without
    the rest of the error message."""

    def __init__(self, component: str, reason: str) -> None:
        super().__init__(f"the manifest of {component} is not as kubeadm writes it: {reason}.")
        self.reason = reason


@dataclass(frozen=True)
class _Word:
    """One item of a container's `command` or `args` list. `field` is the name of that list."""

    field: str
    node: yaml.ScalarNode

    @property
    def value(self) -> str:
        return str(self.node.value)


class Manifest:
    """The manifest of the static pod `component`.

    Raises:
        ManifestError: The text is not a pod with a container of that name.
    """

    def __init__(self, text: str, component: str) -> None:
        self.text = text
        self.component = component
        self._body = text.removeprefix(_BOM)  # the parser's indexes do not count the mark
        try:
            # The kubelet reads only the first document of a file.
            self._root: Any = next(compose(self._body), None)
        except yaml.YAMLError as error:
            raise self._error("it is not valid YAML") from error
        self._spec = cast(yaml.MappingNode, child(self._root, "spec"))
        self._position, self._container, self._image, self._words = self._find_container()

    @property
    def image(self) -> str:
        """The image reference, such as "registry.k8s.io/kube-apiserver:v1.36.0"."""
        return str(self._image.value)

    @property
    def version(self) -> str:
        """The release in the image tag, such as "1.36.0"; "" if the tag is not a version."""
        return version_of(self.image)

    @property
    def flags(self) -> tuple[str, ...]:
        """The component's flags from `command` followed by `args`, each as `--a=b`."""
        words = [word.value for word in self._words]
        if self._uses_shell():
            try:
                words = split(" ".join(words).replace("\\\n", " "))
            except ValueError:
                return ()
            return tuple(
                f for f in normalize(words[self._first_flag(words) :]) if f.startswith("--")
            )
        return normalize(words[self._first_flag(words) :])

    @property
    def grace(self) -> float | None:
        """The pod's terminationGracePeriodSeconds; None if it is not set."""
        value = child(self._spec, _GRACE)
        seconds = scalar(value.value) if isinstance(value, yaml.ScalarNode) else None
        return float(seconds) if type(seconds) is int and 0 <= seconds < 10**9 else None

    @property
    def pulls(self) -> str:
        """How the kubelet pulls the image each time the pod starts. The value is "tag" or "digest",
        or "" if the kubelet uses the local image instead of pulling."""
        policy = child(self._container, "imagePullPolicy")
        if policy is None or policy.value != "Always":
            return ""
        return "digest" if digest_of(self.image) else "tag"

    def rewrite_blocker(self) -> str | None:
        """Try every kind of manifest edit that an upgrade makes, and return why an edit fails, or
        None if all succeed."""
        edited = (EMULATED_VERSION, GATES, EXPERIMENTAL_PREFIX)
        try:
            changed = self.with_version("0.0.1") if self.version else self
            changed = changed.with_flags(
                [f"{f}0" if f.startswith(edited) else f for f in self.flags]
            )
            changed = changed.with_flags([f for f in self.flags if not f.startswith(edited)])
            changed.with_flags((*changed.flags, f"{EMULATED_VERSION}=0.0")).with_grace(1)
        except ManifestError as error:
            return error.reason
        return None

    def with_version(self, version: str) -> Manifest:
        """Return the pod manifest with its container image changed to another release from the same
        image repository."""
        return self.with_image(image_of(self.image, version))

    def with_image(self, image: str) -> Manifest:
        """Return the pod manifest with its container image replaced."""
        expected = self._document()
        self._container_in(expected)["image"] = (_STRING, image)
        # Keep double quotes: the kubelet parses a file that starts like JSON only as JSON.
        text = json.dumps(image) if self._image.style == '"' else _scalar(image)
        edit = (self._image.start_mark.index, self._end(self._image), text)
        return self._edited([edit], expected, "its image")

    def with_flags(self, flags: Sequence[str]) -> Manifest:
        """Return the pod manifest with the container's flags replaced by exactly these flags, in
        this order.

        A changed flag stays in its list. New flags go to the end of `args`, or of `command` if
        there are no `args`.
        """
        new_flags = normalize(flags)
        if new_flags == self.flags:
            return self
        if self._uses_shell():
            raise self._error("a shell starts the component, so its flags cannot be edited")
        if child(self._container, "<<") is not None:
            raise self._error("its container uses a YAML merge key")
        values, added = self._align(list(new_flags))
        expected = self._document()
        edits: list[_Edit] = []
        for field in dict.fromkeys(word.field for word in self._words):
            items = [(w, v) for w, v in zip(self._words, values, strict=True) if w.field == field]
            appended = added if field == self._words[-1].field else []
            result = [value for _, value in items if value is not None] + appended
            edits += self._list_edits(field, items, appended, result)
            self._container_in(expected)[field] = result
        changed = self._edited(edits, expected, "its flags")
        if changed.flags != new_flags:
            raise self._error("its flags would be parsed differently after the edit")
        return changed

    def with_grace(self, seconds: int) -> Manifest:
        """Return the manifest with terminationGracePeriodSeconds set, unless it already is."""
        if child(self._spec, _GRACE) is not None:
            return self
        if child(self._spec, "<<") is not None:
            raise self._error("its spec uses a YAML merge key")
        first, expected = self._spec.value[0][0].start_mark, self._document()
        expected["spec"][_GRACE] = (_INTEGER, str(seconds))
        line = f"{_GRACE}: {seconds}{self._newline}{' ' * first.column}"
        text = f'"{_GRACE}": {seconds}, ' if self._spec.flow_style else line
        return self._edited([(first.index, first.index, text)], expected, _GRACE)

    def _uses_shell(self) -> bool:
        return posixpath.basename(self._words[0].value) in _SHELLS

    def _first_flag(self, words: Sequence[str]) -> int:
        """Return the index of the first argument after the binary, skipping a wrapper such as
        go-runner."""
        if not words or words[0].startswith("-"):
            return 0  # the image's entrypoint is the binary
        if posixpath.basename(words[0]).startswith(self.component):
            return 1
        names = [posixpath.basename(word) if not word.startswith("-") else "" for word in words]
        return names.index(self.component) + 1 if self.component in names else 1

    def _align(self, pending: list[str]) -> tuple[list[str | None], list[str]]:
        """Compare the container's command line with the desired flags. Return the new value of each
        existing argument (None deletes the argument), and the flags to append."""
        words = [word.value for word in self._words]
        first = self._first_flag(words)
        groups: list[list[str]] = []
        for word in words[first:]:
            if groups and len(normalize([*groups[-1], word])) == 1:
                groups[-1].append(word)
            else:
                groups.append([word])
        current = [normalize(group)[0] for group in groups]
        names = [name_of(flag) for flag in current]
        values: list[str | None] = [*words[:first]]
        for index, group in enumerate(groups):
            new: list[str | None] = [None] * len(group)
            if pending:
                name, upcoming = names[index], name_of(pending[0])
                renamed = upcoming not in names[index:] and name not in map(name_of, pending)
                if pending[0] == current[index]:
                    new = [*group]
                    pending.pop(0)
                elif upcoming == name or renamed:
                    new[0] = pending.pop(0)
            values += new
        return values, pending

    def _list_edits(
        self,
        field: str,
        items: Sequence[tuple[_Word, str | None]],
        appended: Sequence[str],
        result: Sequence[str],
    ) -> list[_Edit]:
        """Return the text edits to the pod manifest that change the container's `command` or `args`
        list, as selected by `field`, to `result`."""
        sequence = cast(yaml.SequenceNode, child(self._container, field))
        changed = [(word.node, value) for word, value in items if value != word.value]
        last = items[-1][0].node
        if sequence.flow_style and changed:
            text = json.dumps(result, ensure_ascii=False)
            return [(sequence.start_mark.index, sequence.end_mark.index, text)]
        if sequence.flow_style:
            text = "".join(f", {json.dumps(flag, ensure_ascii=False)}" for flag in appended)
            return [(self._end(last), self._end(last), text)]
        edits = [
            (*self._line_range(node), "")
            if value is None
            else (node.start_mark.index, self._end(node), _scalar(value))
            for node, value in changed
        ]
        start, end = self._line_range(last)
        prefix = self._body[start : last.start_mark.index]
        text = "".join(f"{prefix}{_scalar(flag)}{self._newline}" for flag in appended)
        if text and end > len(self._body):
            text = self._newline + text
        return [*edits, (end, end, text)]

    @property
    def _newline(self) -> str:
        return "\r\n" if "\r\n" in self._body else "\n"

    def _end(self, node: yaml.Node) -> int:
        """Return the text position at which a YAML scalar ends, excluding the line breaks that
        follow a block scalar."""
        start = node.start_mark.index
        return start + len(self._body[start : node.end_mark.index].rstrip())

    def _line_range(self, node: yaml.Node) -> tuple[int, int]:
        """Return the range of whole lines that a YAML scalar occupies, as start and end positions
        in the text."""
        start = self._body.rfind("\n", 0, node.start_mark.index) + 1
        return start, f"{self._body}\n".index("\n", self._end(node)) + 1

    def _edited(
        self, edits: Sequence[_Edit], expected: dict[str, Any], description: str
    ) -> Manifest:
        """Apply text edits to the pod manifest, and raise `ManifestError` unless the parsed result
        equals `expected`."""
        body = self._body
        for start, end, text in sorted(edits, reverse=True):
            body = body[:start] + text + body[end:]
        error = self._error(
            f"editing {description} would change other fields, as a YAML anchor does"
        )
        try:
            changed = Manifest(_BOM * self.text.startswith(_BOM) + body, self.component)
        except ManifestError as cause:
            raise error from cause
        if changed._document() != expected:
            raise error
        return changed

    def _document(self) -> dict[str, Any]:
        """Return the pod manifest as nested dicts and lists, with YAML aliases expanded and each
        scalar as a (tag, text) pair.

        If a key is duplicated, the last value wins, as it does for the kubelet.
        """
        remaining = _MAX_NODES

        def expand(node: yaml.Node, depth: int) -> Any:
            nonlocal remaining
            remaining -= 1
            if remaining < 0 or depth > 100:
                raise self._error("it is too large after its aliases are expanded")
            if isinstance(node, yaml.MappingNode):
                return {
                    key.value if isinstance(key, yaml.ScalarNode) else "": expand(value, depth + 1)
                    for key, value in node.value
                }
            if isinstance(node, yaml.SequenceNode):
                return [expand(item, depth + 1) for item in node.value]
            return node.tag, node.value

        document: dict[str, Any] = expand(self._root, 0)
        container = self._container_in(document)
        for field in ("command", "args"):  # absent, null and empty mean the same
            container[field] = [word.value for word in self._words if word.field == field]
        return document

    def _container_in(self, document: dict[str, Any]) -> dict[str, Any]:
        """Return the entry of `spec.containers` that runs the component, from a pod manifest that
        `_document` has parsed."""
        return cast(dict[str, Any], document["spec"]["containers"][self._position])

    def _find_container(self) -> tuple[int, yaml.Node, yaml.ScalarNode, list[_Word]]:
        for position, container in enumerate(_items(child(self._spec, "containers"))):
            name, image = child(container, "name"), child(container, "image")
            items = [(f, item) for f in ("command", "args") for item in _items(child(container, f))]
            words = [_Word(f, item) for f, item in items if isinstance(item, yaml.ScalarNode)]
            if (
                isinstance(name, yaml.ScalarNode)
                and name.value == self.component
                and isinstance(image, yaml.ScalarNode)
                and 0 < len(words) == len(items)
            ):
                if (
                    sum(len(word.value) + 1 for word in words) > MAX_COMMAND_LENGTH
                ):  # possible with aliases
                    raise self._error(
                        f"its command has more than {MAX_COMMAND_LENGTH:,} characters"
                    )
                return position, container, image, words
        raise self._error(f"it has no container {self.component} with an image and a command")

    def _error(self, reason: str) -> ManifestError:
        return ManifestError(self.component, reason)


def _scalar(value: str) -> str:
    """Return a string as a single-line YAML scalar, quoted if necessary."""
    written = dump(value, width=1 << 20, default_flow_style=True)
    return written.removesuffix("\n...\n").strip()


def _items(node: yaml.Node | None) -> list[yaml.Node]:
    return cast(list[yaml.Node], node.value) if isinstance(node, yaml.SequenceNode) else []
