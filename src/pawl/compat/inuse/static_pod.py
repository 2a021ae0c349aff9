"""A static pod's manifest as facts: what its component is started with, and where its files lie.

The manifest is a file of the node's owner, and says all of it. The running container is never
looked into: what it is called, and what lies in its file system, is up to whoever runs it.
"""

from __future__ import annotations

import posixpath
from collections.abc import Mapping

import msgspec

from pawl.compat.inuse.facts import FlagUse, Variable
from pawl.compat.inuse.units import Token, component_of, flags_of, tells
from pawl.compat.lint.node import Node

_NOTHING = Node(None, 0)


class Component(msgspec.Struct, frozen=True, kw_only=True):
    """One component of a static pod. `mounts`: path in the container -> path on the host, "" for a
    volume that is not the host's."""

    name: str
    flags: tuple[FlagUse, ...]
    variables: tuple[Variable, ...]
    mounts: dict[str, str]


def components(node: Node, path: str) -> tuple[Component, ...]:
    """Return the Kubernetes components that the manifest runs, without other containers."""
    found: list[Component] = []
    for container in (node.get("spec", "containers") or _NOTHING).items():
        words: list[Token] = [
            (item.value, item.line)
            for part in ("command", "args")
            for item in (container.get(part) or _NOTHING).items()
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
                        for item in (container.get("env") or _NOTHING).items()
                        if tells(item.text("name"))
                    ),
                    mounts=mounts_of(node, container),
                )
            )
    return tuple(found)


def mounts_of(pod: Node, container: Node) -> dict[str, str]:
    """Return a container's mounts as host paths by container path; "" for other volume types."""
    volumes = (pod.get("spec", "volumes") or _NOTHING).items()
    hosts = {v.text("name"): v.text("hostPath", "path") for v in volumes}
    found: dict[str, str] = {}
    for mount in (container.get("volumeMounts") or _NOTHING).items():
        host = "" if mount.text("subPathExpr") else hosts.get(mount.text("name"), "")
        inside = posixpath.normpath(mount.text("mountPath") or "/")
        found[inside] = posixpath.join(host, mount.text("subPath")) if host else ""
    return found


def on_the_host(path: str, mounts: Mapping[str, str]) -> str:
    """Return the host's path for a path in the component's container.

    Return "" if it is in the image, or in a volume that is not the host's.
    """
    path = posixpath.normpath(path)
    for mount in sorted(mounts, key=len, reverse=True):
        if path == mount or path.startswith(f"{mount.rstrip('/')}/"):
            host = mounts[mount]
            return posixpath.normpath(f"{host}/{path[len(mount) :]}") if host else ""
    return ""
