"""The component configuration of each host (`HostUse`), with the location of every setting.

These facts never contain secrets. They include only the kinds and provider names of an encryption
configuration, only the exec plugin API version of a kubeconfig, and only those environment
variables that change a component's behavior (`KUBE_…`).
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from msgspec.structs import replace

from pawl.core.model.facts import flags as flag_facts
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.fact import Fact

SELinux = Literal["", "disabled", "permissive", "enforcing"]


class FlagUse(Fact, frozen=True, kw_only=True):
    """A component flag in the form "--a=b". `line` is 0 if it was read from a running process."""

    component: str
    flag: str
    path: str
    line: int = 0

    @property
    def name(self) -> str:
        """The flag name without dashes: "feature-gates" for "--feature-gates=A=true"."""
        return flag_facts.name_of(self.flag).lstrip("-").replace("_", "-")

    @property
    def value(self) -> str:
        return self.flag.partition("=")[2]


class Setting(Fact, frozen=True, kw_only=True):
    """A scalar in a configuration file. `key` is its path: "featureGates.A", "plugins[0].name"."""

    key: str
    value: str
    line: int = 0


class Document(Fact, frozen=True, kw_only=True):
    """A configuration file that a Kubernetes component reads.

    `role` is the file's purpose, such as "config", "audit policy", "encryption", "admission" or
    "exec plugin".
    """

    component: str
    role: str
    path: str
    api_version: str = ""
    kind: str = ""
    line: int = 1
    settings: tuple[Setting, ...] = ()

    def setting(self, key: str) -> Setting | None:
        return next((s for s in self.settings if s.key == key), None)

    def objects(self) -> Iterator[tuple[str, str, int]]:
        """Yield the apiVersion, kind and line number of a configuration file's top-level object and
        of every object nested in it."""
        if self.api_version or self.kind:
            yield self.api_version, self.kind, self.line
        kinds = {s.key.removesuffix(".kind"): s for s in self.settings if s.key.endswith(".kind")}
        for s in self.settings:
            if s.key.endswith(".apiVersion"):
                kind = kinds.get(s.key.removesuffix(".apiVersion"))
                yield s.value, kind.value if kind else "", s.line


class Variable(Fact, frozen=True, kw_only=True):
    """An environment variable that changes the behavior of a Kubernetes component."""

    component: str
    name: str
    value: str
    path: str
    line: int = 0


class ApiReference(Fact, frozen=True, kw_only=True):
    """A field of a static pod manifest that refers to an API object, such as a Secret."""

    field: str
    path: str
    line: int = 0


class HostUse(Fact, frozen=True, kw_only=True):
    """The flags, configuration files and environment variables of the components on one host.

    `runtime` is the container runtime, such as "containerd 2.1.4", or "" if unknown.
    """

    host: str
    from_api: bool = False
    """Whether only the static pods' flags and the kubelet's configuration were available."""
    partly_read: tuple[str, ...] = ()
    """The static pods whose flags depend on environment variables that pawl could not read."""
    flags: tuple[FlagUse, ...] = ()
    documents: tuple[Document, ...] = ()
    variables: tuple[Variable, ...] = ()
    api_references: tuple[ApiReference, ...] = ()
    runtime: str = ""
    runtime_deprecations: tuple[str, ...] | None = ()
    """The IDs from `ctr deprecations list`, without their prefix, or None if the command failed."""
    pause_tag: str = ""
    """The tag of the pause image, if the container runtime's configuration sets one."""
    selinux: SELinux = ""
    last_subordinate_id: int = 0
    """The highest ID that /etc/subuid or /etc/subgid assigns to the user `kubelet`; 0 for none."""
    unread: tuple[Unread, ...] = ()

    @property
    def components(self) -> tuple[str, ...]:
        named = [f.component for f in self.flags] + [d.component for d in self.documents]
        return tuple(dict.fromkeys(n for n in named if n))

    def of(self, component: str) -> tuple[FlagUse, ...]:
        return tuple(f for f in self.flags if f.component == component)

    def config(self, component: str) -> tuple[Document, ...]:
        """Return the component's own configuration files: the main file first, then its drop-in
        files."""
        return tuple(d for d in self.documents if d.component == component and d.role == "config")

    def proxy_mode(self) -> FlagUse | None:
        """Return kube-proxy's mode as a flag, whose value is "" if the mode is unset. Return None
        if the mode is unknown. kube-proxy ignores --proxy-mode if it has a configuration file."""
        name = "kube-proxy"
        for document in self.config(name):
            mode = document.setting("mode") or Setting(key="mode", value="", line=document.line)
            flag = f"--proxy-mode={mode.value}"
            return FlagUse(component=name, flag=flag, path=document.path, line=mode.line)
        flags = {flag.name: flag for flag in self.of(name)}
        if not flags or "config" in flags or name in self.partly_read:
            return None
        return flags.get("proxy-mode") or replace(self.of(name)[0], flag="--proxy-mode=")


@dataclass(frozen=True, slots=True)
class FlagRejection:
    """An error that a component's new binary printed in a trial run with the flags that are
    currently in use on `host`.

    `where` is the location of the rejected setting, or "" if the error does not identify it.
    """

    host: str
    component: str
    version: str
    complaint: str
    where: str = ""
