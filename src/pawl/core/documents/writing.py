"""Write and edit YAML so that Kubernetes reads the intended values.

PyYAML alone writes the strings "y" and "1e3" without quotes, and kubectl reads them as true and
1000. An edit uses PyYAML's nodes, which keep the position and the spelling of every value.
"""

from collections.abc import Iterator
from typing import Any

import yaml

from pawl.core.documents.trees import Loader, check_nesting_depth
from pawl.core.documents.values import scalar

TAG = "tag:yaml.org,2002:"


class _Resolver(yaml.resolver.Resolver):
    """An unquoted scalar is a string only if both kubectl and PyYAML read it as one."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        tag = super().resolve(kind, value, implicit)
        is_plain_string = tag == f"{TAG}str" and implicit[0]
        return TAG + type(scalar(value)).__name__ if is_plain_string else tag


class _Composer(_Resolver, Loader):  # type: ignore[misc,valid-type]
    pass


class _Dumper(_Resolver, yaml.SafeDumper):
    pass


def dump(value: object, **style: Any) -> str:
    """Return a value as a YAML document. `style` has options of `yaml.dump`."""
    return str(yaml.dump(value, Dumper=_Dumper, sort_keys=False, **style))


def compose(text: str) -> Iterator[yaml.Node]:
    """Yield each document as nodes that can be edited. Raises `yaml.YAMLError`."""
    check_nesting_depth(text)
    yield from yaml.compose_all(text, _Composer)


def serialize(root: yaml.Node) -> str:
    """Return the text of a document from `compose`."""
    return str(yaml.serialize(root, Dumper=_Dumper, width=1 << 20))


def child(node: yaml.Node | None, key: str) -> yaml.Node | None:
    """Return the value of a key, if `node` is a mapping. The last duplicate wins, as in kubectl."""
    if not isinstance(node, yaml.MappingNode):
        return None
    return next((v for k, v in reversed(node.value) if k.value == key), None)
