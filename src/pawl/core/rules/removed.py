"""Find removed feature gates, flags, admission plugins and configuration kinds that are in use.

A component does not start with any of these, so one matching line in a file is conclusive. The same
rules check host files (`pawl plan`, `pawl check scan`) and manifests (`pawl lint`), using the
release data in `pawl.core.release_data`. A removed configuration field is not fatal: the kubelet
and kube-proxy log it and continue ("Using lenient decoding as strict decoding failed").
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.facts.host_config import Document, HostUse
from pawl.core.model.findings import Code, Finding, Location, Subject, finding
from pawl.core.release_data.queries import (
    best_config_version,
    parse_feature_gates,
    removed_flags_in_use,
)
from pawl.core.release_data.rows import minor_sort_key
from pawl.core.release_data.store import ReleaseData

ONE_RELEASE = "KUBE_APISERVER_SERVE_REMOVED_APIS_FOR_ONE_RELEASE"
"""The environment variable that makes an API server serve removed APIs for one more release
(apiserver `pkg/server/deleted_kinds.go`)."""
_SECURITY = re.compile(
    r"(?i)auth|audit|encrypt|kms|oidc|token|service-?account|requestheader|rbac|abac"
    r"|client-?(?:ca|cert|key)|certificate|tls|cafile|certfile|keyfile"
)
"""Matches the settings for authentication, authorization, audit and encryption."""
_SENTENCE = re.compile(r"(?<=\.)\s+(?=[A-Z])")
_FUTURE_REMOVAL = "will be removed"
"""Marks the sentence in a flag's deprecation notice that is obsolete once the flag is removed."""
_ANY_GATE = ("AllAlpha", "AllBeta")


@dataclass(frozen=True, slots=True)
class ComponentUpgrade:
    """A component on one host, and the minor version that it will be upgraded to."""

    use: HostUse
    component: str
    target: str
    tables: ReleaseData

    @property
    def subject(self) -> Subject:
        return Subject(self.component, host=self.use.host)

    def location(self, path: str, line: int) -> Location:
        return Location(self.use.host, path, line)

    @property
    def documents(self) -> tuple[Document, ...]:
        return tuple(d for d in self.use.documents if d.component == self.component)


@dataclass(frozen=True, slots=True)
class GateUse:
    """A feature gate setting on a host. `source` is the flag or field that contains the setting."""

    name: str
    on: bool
    where: Location
    source: str


def gates(use: HostUse, component: str) -> Iterator[GateUse]:
    """Yield the feature gates that a component sets in its flags and configuration files."""
    for flag in use.of(component):
        for name, on in parse_feature_gates([flag.flag]).items():
            yield GateUse(name, on, Location(use.host, flag.path, flag.line), "--feature-gates")
    for document in use.config(component):
        for setting in document.settings:
            head, dot, name = setting.key.rpartition(".")
            if dot and head == "featureGates":
                where = Location(use.host, document.path, setting.line)
                yield GateUse(name, parse_bool(setting.value) is not False, where, "featureGates")


def feature_gates(upgrade: ComponentUpgrade) -> Iterator[Finding]:
    """Report removed or locked feature gates that prevent the target version from starting."""
    component, target_key = upgrade.component, minor_sort_key(upgrade.target)
    for gate in gates(upgrade.use, component):
        row = upgrade.tables.by_gate.get(gate.name)
        if row is None or gate.name in _ANY_GATE or component not in row.components:
            continue
        setting = f"{gate.name}={str(gate.on).lower()}"
        if minor_sort_key(row.removed) <= target_key:
            last = row.stages[-1] if row.stages else None
            is_default = last is not None and last.default is gate.on
            yield finding(
                Code.GATE_REMOVED,
                upgrade.subject,
                f"{gate.source} sets {setting}; this feature gate was removed in {row.removed}, "
                "and "
                f"{component} {row.removed} does not start while it is set.",
                "Remove the feature gate and restart the component; the value is already the "
                "default."
                if is_default
                else "Remove the feature gate before the upgrade. This changes the component's "
                "behavior, so check that nothing depends on the current value.",
                minor=row.removed,
                where=gate.where,
            )
        elif (
            minor_sort_key(row.locked) <= target_key
            and (stage := row.at(target_key))
            and stage.default is not gate.on
        ):
            yield finding(
                Code.GATE_LOCKED,
                upgrade.subject,
                f"{gate.source} sets {setting}; {row.locked} locks this feature gate to "
                f"{str(stage.default).lower()}, so {component} {row.locked} does not start.",
                minor=row.locked,
                where=gate.where,
            )


def security_remedy(setting: str) -> str | None:
    """Return the remedy for an unsupported setting that protects the cluster, or None for any other
    setting. Without it, a component starts with a weaker default, such as AlwaysAllow."""
    if not _SECURITY.search(setting):
        return None
    return (
        "This setting protects the cluster, so replace it with an equivalent one that both "
        "versions accept. Then restart the component, one host at a time."
    )


def removed_flags(upgrade: ComponentUpgrade) -> Iterator[Finding]:
    """Report flags that the target version has removed."""
    component = upgrade.component
    for flag in upgrade.use.of(component):
        for row in removed_flags_in_use(upgrade.tables, component, [flag.flag], upgrade.target):
            if flag.path == kubeadm_flags.FILE and kubeadm_flags.takes_out(
                upgrade.target, row.flag
            ):
                continue
            sentences = [s for s in _SENTENCE.split(row.note) if _FUTURE_REMOVAL not in s.lower()]
            note = f" ({' '.join(sentences).rstrip('.')})" if any(sentences) else ""
            yield finding(
                Code.FLAG_REMOVED,
                upgrade.subject,
                f"runs with --{row.flag}, which was removed in {row.removed}{note}: "
                f"{component} {row.removed} does not start with this flag.",
                security_remedy(row.flag),
                minor=row.removed,
                where=upgrade.location(flag.path, flag.line),
            )


def configured_plugins(upgrade: ComponentUpgrade) -> list[tuple[str, str, Location]]:
    """Return each admission plugin that an API server names, with its setting and location."""
    configured = [
        (plugin.strip(), f"--{flag.name}", upgrade.location(flag.path, flag.line))
        for flag in upgrade.use.of(upgrade.component)
        if flag.name in ("enable-admission-plugins", "disable-admission-plugins",
                         "admission-control")
        for plugin in flag.value.split(",")
    ]  # fmt: skip
    return configured + [
        (
            setting.value,
            "AdmissionConfiguration",
            upgrade.location(document.path, setting.line),
        )
        for document in upgrade.use.documents
        if document.role == "admission"
        for setting in document.settings
        if setting.key.startswith("plugins[") and setting.key.endswith("].name")
    ]


def admission_plugins(upgrade: ComponentUpgrade) -> Iterator[Finding]:
    """Report removed admission plugins, which prevent the API server from starting."""
    if upgrade.component != "kube-apiserver":
        return
    gone = {
        p.plugin: p
        for p in upgrade.tables.plugins
        if minor_sort_key(p.removed) <= minor_sort_key(upgrade.target)
    }
    for plugin, source, where in configured_plugins(upgrade):
        if row := gone.get(plugin):
            yield finding(
                Code.PLUGIN_REMOVED,
                upgrade.subject,
                f"{source} lists the admission plugin {plugin}, which was removed in "
                f"{row.removed}: kube-apiserver {row.removed} does not start.",
                minor=row.removed,
                where=where,
            )


def configuration(upgrade: ComponentUpgrade) -> Iterator[Finding]:
    """Report configuration files whose API version the target version has removed."""
    rows = {
        (f"{row.group}/{row.version}", row.kind): row
        for row in upgrade.tables.configurations
        if minor_sort_key(row.removed) <= minor_sort_key(upgrade.target)
    }
    by_version = {api: row for (api, _), row in rows.items()}
    for document in upgrade.documents:
        subject = Subject(f"{document.role} of {document.component}", host=upgrade.use.host)
        for api, kind, line in document.objects():
            row = rows.get((api, kind)) if kind else by_version.get(api)
            if row is None:
                continue
            best = best_config_version(upgrade.tables, row.group, row.kind, upgrade.target)
            yield finding(
                Code.CONFIG_KIND_REMOVED,
                subject,
                f"uses {api} {row.kind}, which was removed in {row.removed}: "
                f"{document.component} {row.removed} cannot read this file.",
                f"Convert the file to {best}."
                if best
                else security_remedy(f"{document.role} {api}")
                or "Remove it; there is no replacement.",
                minor=row.removed,
                where=upgrade.location(document.path, line),
            )


def served_apis(upgrade: ComponentUpgrade) -> Iterator[Finding]:
    """Report API server settings that enable APIs that the target version has removed."""
    if upgrade.component != "kube-apiserver":
        return
    for flag in upgrade.use.of(upgrade.component):
        if flag.name != "runtime-config":
            continue
        for word in flag.value.split(","):
            api, _, value = word.strip().partition("=")
            minor = _last_served(upgrade.tables, api, upgrade.target)
            if parse_bool(value) is False or not minor:
                continue
            yield finding(
                Code.ENABLED_API_REMOVED,
                upgrade.subject,
                f"--runtime-config enables {api}, which was removed in {minor}: "
                "clients that use this API get 404 errors.",
                minor=minor,
                where=upgrade.location(flag.path, flag.line),
            )
    for variable in upgrade.use.variables:
        if variable.name == ONE_RELEASE and variable.component == upgrade.component:
            if not parse_bool(variable.value):
                continue
            yield finding(
                Code.REMOVED_APIS_SERVED,
                upgrade.subject,
                f"{ONE_RELEASE} is set: the API server still serves APIs that were removed in its "
                "minor version, but the next minor version cannot serve them.",
                minor=upgrade.target,
                where=upgrade.location(variable.path, variable.line),
            )


def _last_served(tables: ReleaseData, api: str, target: str) -> str:
    """Return the minor version that removed the last resource of a --runtime-config API.

    `api` is "group/version" or "group/version/resource". Return "" if the target still serves any
    of its resources, or if `api` is a keyword such as api/all.
    """
    parts = api.split("/")
    if len(parts) not in (2, 3) or parts[0] == "api":
        return ""
    rows = [
        row
        for row in tables.apis
        if row.group == parts[0]
        and row.version == parts[1]
        and row.what != "subresource"
        and (len(parts) == 2 or row.resource == parts[2])
    ]
    if not rows or any(minor_sort_key(row.removed) > minor_sort_key(target) for row in rows):
        return ""
    return max((row.removed for row in rows), key=minor_sort_key)
