"""Extract the settings from parsed component configuration files, with the line number of each
setting.

Only the files that a component's own flags reference (`FILES`) are inspected.
"""

import re
from collections.abc import Iterable, Iterator

from pawl.core.formats.yaml_node import Node
from pawl.core.model.facts.host_config import ApiReference, Document, FlagUse, Setting

FILES: dict[str, str] = {
    "config": "config",
    "audit-policy-file": "audit policy",
    "admission-control-config-file": "admission",
    "authentication-config": "authentication",
    "authorization-config": "authorization",
    "tracing-config-file": "tracing",
    "egress-selector-config-file": "egress",
    "image-credential-provider-config": "credential provider",
    "leader-migration-config": "leader migration",
}
"""Flags that point to a component configuration file, with the purpose of that file."""

SECRET_FILES: dict[str, str] = {
    "encryption-provider-config": "encryption",
    "kubeconfig": "exec plugin",
    "authentication-kubeconfig": "exec plugin",
    "authorization-kubeconfig": "exec plugin",
    "bootstrap-kubeconfig": "exec plugin",
    "authentication-token-webhook-config-file": "exec plugin",
    "authorization-webhook-config-file": "exec plugin",
    "audit-webhook-config-file": "exec plugin",
}
"""Flags that point to a file that contains secrets. From such a file, pawl reads only the kind, the
API version and the names of encryption providers."""

PROVIDERS = ("identity", "aescbc", "aesgcm", "secretbox", "kms")
_SECRET_KEY = re.compile(r"token|secret|password|header|certificate-authority-data", re.I)
_ETCD_CONFIG = "etcd"
_API_REFERENCE = re.compile(
    r"spec\.(?:serviceAccountName|serviceAccount|imagePullSecrets|resourceClaims"
    r"|(?:volumes|containers|initContainers)\[\S*?\.(?:secret|secretRef|secretKeyRef|configMap"
    r"|configMapRef|configMapKeyRef|csi|glusterfs|azureFile|persistentVolumeClaim|ephemeral"
    r"|serviceAccountToken|clusterTrustBundle|podCertificate))\b"
)
"""Matches the pod fields that refer to an API object, which static pods may not use
(`HasAPIObjectReference` in Kubernetes 1.34, pkg/api/pod/util.go)."""


def referenced_files(flags: Iterable[FlagUse]) -> Iterator[tuple[str, str, str, bool, str]]:
    """Yield each configuration file that a component's flags refer to, as a tuple of the component,
    the file's purpose, its path, whether it contains secrets, and the flag name."""
    seen: set[tuple[str, str, str]] = set()
    for flag in flags:
        role, secret = FILES.get(flag.name, ""), False
        if not role and flag.name in SECRET_FILES:
            role, secret = SECRET_FILES[flag.name], True
        path = flag.value.strip("\"'")
        key = (flag.component, role, path)
        if role and path.startswith("/") and flag.component != _ETCD_CONFIG and key not in seen:
            seen.add(key)
            yield flag.component, role, path, secret, flag.name


def document(node: Node, component: str, role: str, path: str) -> Document:
    """Extract the settings from a parsed configuration file into a `Document`, omitting values that
    may be secrets."""
    settings: list[Setting] = []
    for key, scalar in _flatten(node, ""):
        if key not in ("apiVersion", "kind") and not _SECRET_KEY.search(key):
            settings.append(Setting(key=key, value=str(scalar.value), line=scalar.line))
    head = node.get("apiVersion") or node.get("kind")
    return Document(
        component=component,
        role=role,
        path=path,
        api_version=node.text("apiVersion"),
        kind=node.text("kind"),
        line=head.line if head else node.line,
        settings=tuple(settings),
    )


def api_references(pod: Node, path: str) -> Iterator[ApiReference]:
    """Yield the first field of a static pod that refers to an API object, if there is one."""
    for key, scalar in _flatten(pod, ""):
        if scalar.value != "" and (match := _API_REFERENCE.match(key)):
            yield ApiReference(field=match[0], path=path, line=scalar.line)
            return


def _flatten(node: Node, prefix: str) -> Iterator[tuple[str, Node]]:
    if isinstance(node.value, dict):
        for key, child in node.value.items():
            yield from _flatten(child, f"{prefix}.{key}" if prefix else key)
    elif isinstance(node.value, list):
        for number, child in enumerate(node.value):
            yield from _flatten(child, f"{prefix}[{number}]")
    elif node.value is not None:
        yield prefix, node


_HIT = re.compile(
    r"""^(?P<line>\d+):\s*["']?(?:(?P<key>apiVersion|kind)["']?\s*:\s*["']?(?P<value>[\w./-]+)"""
    r"""|(?P<provider>[a-z]+)["']?\s*:)"""
)


def secret_document(hits: str, component: str, role: str, path: str) -> Document:
    """Describe a configuration file that contains secrets, using only the output of a search for
    its non-secret fields. Each line of that output has the form `NUMBER:MATCH`.

    Only these matches leave the host, never the file itself.
    """
    api = kind = ""
    first = 1
    settings: list[Setting] = []
    for hit in hits.splitlines():
        match = _HIT.match(hit)
        if match is None:
            continue
        line = int(match["line"])
        if match["provider"]:
            if match["provider"] in PROVIDERS:
                settings.append(Setting(key="provider", value=match["provider"], line=line))
        elif match["key"] == "kind" and not kind:
            kind = match["value"]
        elif match["key"] == "apiVersion":
            if "client.authentication.k8s.io" in match["value"]:
                settings.append(Setting(key="exec.apiVersion", value=match["value"], line=line))
            elif not api:
                api, first = match["value"], line
    return Document(
        component=component,
        role=role,
        path=path,
        api_version=api,
        kind=kind,
        line=first,
        settings=tuple(settings),
    )
