"""A static pod's manifest: read its image and flags, and change them in place.

Only the scalars that change are replaced in the text, so comments, order and everything that a
person wrote by hand stay as they are. What was changed is read again and compared with what was
wanted, so a manifest of an unusual form is refused rather than damaged.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import cast

import yaml

from pawl.adapters.yaml_file import demand_shallow
from pawl.model.errors import StepFailed
from pawl.model.facts.flags import LONGEST, name_of, normal
from pawl.model.facts.images import digest_of, image_of, version_of

_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
"""In Python alone, reading the manifests at each look took a quarter of a run's own time."""
_GRACE = "terminationGracePeriodSeconds"


class Manifest:
    """The manifest of the static pod `component`.

    Raises `StepFailed` when the text holds no pod with a container of that name.
    """

    def __init__(self, text: str, component: str) -> None:
        self.text = text
        self.component = component
        self._spec, self._container, self._image, self._command = self._find()

    @property
    def image(self) -> str:
        """The image as the manifest names it: "registry.k8s.io/kube-apiserver:v1.36.0"."""
        return str(self._image.value)

    @property
    def version(self) -> str:
        """The release that the image's tag names: "1.36.0"; "" for a digest or another tag."""
        return version_of(self.image)

    @property
    def flags(self) -> tuple[str, ...]:
        """The flags of the command, each as `--a=b`."""
        return normal(str(word.value) for word in self._command.value[1:])

    @property
    def grace(self) -> float | None:
        """Its terminationGracePeriodSeconds; None where it has none."""
        value = _child(self._spec, _GRACE)
        told = str(value.value) if isinstance(value, yaml.ScalarNode) else ""
        return float(told) if told.isascii() and told.isdigit() and len(told) < 10 else None

    @property
    def pulls(self) -> str:
        """Return by what each start pulls the image, "tag" or "digest"; "" where one that lies on
        the host is taken."""
        policy = _child(self._container, "imagePullPolicy")
        if policy is None or policy.value != "Always":
            return ""
        return "digest" if digest_of(self.image) else "tag"

    def with_version(self, version: str) -> Manifest:
        """Return the manifest with the image of another release from the same place."""
        changed = self._replaced(self._image, image_of(self.image, version))
        if changed.version != version or changed.flags != self.flags:
            raise self._unusual("its image cannot be changed")
        return changed

    def with_flags(self, flags: Sequence[str]) -> Manifest:
        """Return the manifest whose command has exactly these flags. Only the lines of flags that
        change are written, so comments between the others stay."""
        left = list(normal(flags))
        if tuple(left) == self.flags:
            return self
        words = self._command.value
        if self._command.flow_style:
            command = json.dumps([str(words[0].value), *left], ensure_ascii=False)
            changed = self._between(self._command, command)
        elif len(words) < 2:
            raise self._unusual("its command has no flags")
        else:
            changed = Manifest(self._with_lines(words[1:], left), self.component)
        if changed.flags != normal(flags) or changed.image != self.image:
            raise self._unusual("its flags cannot be changed")
        return changed

    def _with_lines(self, words: Sequence[yaml.ScalarNode], left: list[str]) -> str:
        """Return the text with these flags on the lines of those words."""
        old, text, at = f"{self.text}\n", "", 0
        dash = old[self._lines(words[0])[0] : words[0].start_mark.index]
        names = [name_of(str(word.value)) for word in words]
        for number, word in enumerate(words):
            first, last = self._lines(word)
            text += old[at:first]
            at = last
            if not left:
                continue
            name, next_one = names[number], name_of(left[0])
            renamed = next_one not in names[number:] and name not in map(name_of, left)
            if left[0] == word.value:
                text += old[first:last]
                left.pop(0)
            elif next_one == name or renamed:
                text += f"{dash}{_scalar(left.pop(0))}{old[word.end_mark.index : last]}"
        return text + "".join(f"{dash}{_scalar(flag)}\n" for flag in left) + old[at:-1]

    def with_grace(self, seconds: int) -> Manifest:
        """Return the manifest with terminationGracePeriodSeconds, where it has none yet."""
        spec = self._spec
        if _child(spec, _GRACE) is not None:
            return self
        first = spec.value[0][0].start_mark
        at = first.index
        own_line = f"{_GRACE}: {seconds}\n{' ' * first.column}"
        more = f'"{_GRACE}": {seconds}, ' if spec.flow_style else own_line
        changed = Manifest(self.text[:at] + more + self.text[at:], self.component)
        if (changed.grace, changed.flags, changed.image) != (seconds, self.flags, self.image):
            raise self._unusual(f"{_GRACE} cannot be set")
        return changed

    def _lines(self, word: yaml.ScalarNode) -> tuple[int, int]:
        """Return where the first line of a word begins, and where the one after its last does."""
        first = self.text.rfind("\n", 0, word.start_mark.index) + 1
        return first, f"{self.text}\n".index("\n", word.end_mark.index) + 1

    def _find(self) -> tuple[yaml.MappingNode, yaml.Node, yaml.ScalarNode, yaml.SequenceNode]:
        try:
            demand_shallow(self.text)
            root = yaml.compose(self.text, _LOADER)
        except yaml.YAMLError as error:
            raise self._unusual("it is no YAML") from error
        spec = _child(root, "spec")
        for container in _items(_child(spec, "containers")):
            name, image = _child(container, "name"), _child(container, "image")
            command = _child(container, "command")
            if (
                isinstance(spec, yaml.MappingNode)
                and isinstance(name, yaml.ScalarNode)
                and name.value == self.component
                and isinstance(image, yaml.ScalarNode)
                and isinstance(command, yaml.SequenceNode)
                and all(isinstance(word, yaml.ScalarNode) for word in command.value)
            ):
                if sum(len(word.value) + 1 for word in command.value) > LONGEST:  # by aliases
                    raise self._unusual(f"its command has more than {LONGEST:,} letters")
                return spec, container, image, command
        raise self._unusual(f"it has no container {self.component} with an image and a command")

    def _replaced(self, node: yaml.ScalarNode, value: str) -> Manifest:
        # A kubelet reads what begins as JSON does as nothing else.
        return self._between(node, json.dumps(value) if node.style == '"' else _scalar(value))

    def _between(self, node: yaml.Node, text: str) -> Manifest:
        """Return the manifest with another text in place of a node's."""
        start, end = node.start_mark.index, node.end_mark.index
        return Manifest(self.text[:start] + text + self.text[end:], self.component)

    def _unusual(self, why: str) -> StepFailed:
        return StepFailed(f"the manifest of {self.component} is not as kubeadm writes it: {why}.")


def _scalar(value: str) -> str:
    """Return a string as a YAML scalar on one line, quoted where it must be."""
    written = yaml.safe_dump(value, width=1 << 20, default_flow_style=True)
    return written.removesuffix("\n...\n").strip()


def _child(node: yaml.Node | None, key: str) -> yaml.Node | None:
    if not isinstance(node, yaml.MappingNode):
        return None
    return next((v for k, v in node.value if k.value == key), None)


def _items(node: yaml.Node | None) -> list[yaml.Node]:
    return cast(list[yaml.Node], node.value) if isinstance(node, yaml.SequenceNode) else []
