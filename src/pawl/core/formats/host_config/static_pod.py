"""Extract a component's flags, environment variables and mounts from its static pod manifest.

pawl relies only on the manifest, which the node's administrator controls. It never inspects the
running container, whose name and file system are controlled by the user who started it.
"""

import posixpath
from collections.abc import Mapping

import msgspec

from pawl.core.formats.host_config.units import (
    Token,
    component_of,
    flags_of,
    is_behavior_variable,
)
from pawl.core.formats.yaml_node import Node
from pawl.core.model.facts.host_config import FlagUse, Variable

_EMPTY_NODE = Node(None, 0)


class Component(msgspec.Struct, frozen=True, kw_only=True):
    """A Kubernetes component that runs in a static pod.

    `mounts` maps container paths to host paths, or to "" for volumes that are not hostPath volumes.
    """

    name: str
    flags: tuple[FlagUse, ...]
    variables: tuple[Variable, ...]
    mounts: dict[str, str]


def components(node: Node, path: str) -> tuple[Component, ...]:
    """Return the Kubernetes components in a static pod manifest, ignoring other containers."""
    found: list[Component] = []
    for container in (node.get("spec", "containers") or _EMPTY_NODE).items():
        words: list[Token] = [
            (item.value, item.line)
            for part in ("command", "args")
            for item in (container.get(part) or _EMPTY_NODE).items()
            if isinstance(item.value, str)
        ]
        if name := component_of([w for w, _ in words]):
            found.append(
                Component(
                    name=name,
                    flags=flags_of(name, [(w, path) for w in words]),
                    variables=tuple(
                        Variable(
                            component=name,
                            name=item.text("name"),
                            value=item.text("value"),
                            path=path,
                            line=item.line,
                        )
                        for item in (container.get("env") or _EMPTY_NODE).items()
                        if is_behavior_variable(item.text("name"))
                    ),
                    mounts=mounts_of(node, container),
                )
            )
    return tuple(found)


def mounts_of(pod: Node, container: Node) -> dict[str, str]:
    """Return a container's mounts as host paths by container path; "" for other volume types."""
    volumes = (pod.get("spec", "volumes") or _EMPTY_NODE).items()
    hosts = {v.text("name"): v.text("hostPath", "path") for v in volumes}
    found: dict[str, str] = {}
    for mount in (container.get("volumeMounts") or _EMPTY_NODE).items():
        host = "" if mount.text("subPathExpr") else hosts.get(mount.text("name"), "")
        inside = posixpath.normpath(mount.text("mountPath") or "/")
        found[inside] = posixpath.join(host, mount.text("subPath")) if host else ""
    return found


def to_host_path(path: str, mounts: Mapping[str, str]) -> str:
    """Translate a path in a component's container to the corresponding path on the host.

    Return "" if the path is in the image or in a volume that is not a hostPath volume.
    """
    path = posixpath.normpath(path)
    for mount in sorted(mounts, key=len, reverse=True):
        if path == mount or path.startswith(f"{mount.rstrip('/')}/"):
            host = mounts[mount]
            return posixpath.normpath(f"{host}/{path[len(mount) :]}") if host else ""
    return ""
