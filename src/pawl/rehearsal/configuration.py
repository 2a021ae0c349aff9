"""Adapts a component's production flags and configuration files to the sandbox.

A flag keeps its value unless it refers to a key, an address, a file or an external service. Such a
flag keeps its name where possible, so that a version that has removed the flag still rejects it.
Configuration files get numeric names, so that no name from a host becomes part of a path.
"""

from collections.abc import Collection, Iterable
from typing import Any

import msgspec

from pawl.core.documents.trees import Unparsable
from pawl.core.documents.values import first_mapping
from pawl.core.formats.host_config.documents import FILES
from pawl.core.model.facts import flags
from pawl.core.model.facts.flags import parse_bool
from pawl.rehearsal.credentials import ADMIN, API_PORT, path_of
from pawl.rehearsal.inputs import Component
from pawl.rehearsal.objects import API_SERVER, CANARY_NAMESPACE, CONTROLLER_MANAGER, SCHEDULER, Json

ETCD_PORT = 2379
_SERVING = {
    "--bind-address": "127.0.0.1",
    "--tls-cert-file": path_of("server.crt"),
    "--tls-private-key-file": path_of("server.key"),
}
# A controller that loses its Lease exits, which must not happen only because this machine is busy.
_LEADER_ELECTION = {"--leader-elect-lease-duration": "1h", "--leader-elect-renew-deadline": "30m"}
_ALWAYS_SET = {
    API_SERVER: {
        **_SERVING,
        "--secure-port": str(API_PORT),
        "--etcd-servers": f"http://127.0.0.1:{ETCD_PORT}",
        "--client-ca-file": path_of("ca.crt"),
        "--service-account-key-file": path_of("ca.key"),
        "--service-account-signing-key-file": path_of("ca.key"),
        "--audit-log-path": "-",
        "--etcd-compaction-interval": "0",  # `Store.revert` reads an earlier revision.
    },
    CONTROLLER_MANAGER: {
        **_SERVING,
        **_LEADER_ELECTION,
        "--kubeconfig": path_of(f"{CONTROLLER_MANAGER}.conf"),
        "--use-service-account-credentials": "true",
        "--kube-api-qps": "500",
        "--kube-api-burst": "500",
        # Nodes keep the status that they have in the snapshot, without any heartbeats.
        "--node-monitor-grace-period": "24h",
    },
    SCHEDULER: {**_SERVING, **_LEADER_ELECTION, "--kubeconfig": path_of(f"{SCHEDULER}.conf")},
}
_REMOVED_PREFIXES = (
    *("--audit-log-", "--audit-webhook-", "--encryption-provider-config", "--master"),
    *("--etcd-servers-overrides", "--service-account-signing-endpoint", "--tls-sni-cert-key"),
)
_VALUE_BY_SUFFIX = {
    ("--requestheader-client-ca-file",): path_of("front-proxy.crt"),
    ("-ca-file", "-cert-file", "-certificate", "-certificate-authority"): path_of("ca.crt"),
    ("-key-file", "-client-key"): path_of("ca.key"),
    ("-webhook-config-file",): path_of("webhook.conf"),
    ("--authorization-policy-file",): path_of("abac.json"),
    ("--cloud-provider",): "external",
    ("file", "-dir", "-path", "config"): "",
}
"""The replacement values of flags, by the end of their names. The first match applies."""
_ALLOW_ALL = {
    "apiVersion": "abac.authorization.kubernetes.io/v1beta1",
    "kind": "Policy",
    "spec": dict.fromkeys(("user", "namespace", "resource", "apiGroup", "nonResourcePath"), "*"),
}
_AUDIT_RULES = [
    {"level": "None", "users": [ADMIN]},
    {"level": "None", "namespaces": [CANARY_NAMESPACE]},
    {"level": "None", "resources": [{"group": "", "resources": ["events"]}]},
    {"level": "None", "resources": [{"group": "events.k8s.io"}, {"group": "coordination.k8s.io"}]},
    {
        "level": "Metadata",
        "verbs": ["create", "update", "patch", "delete"],
        "omitStages": ["RequestReceived"],
    },
    {"level": "None"},
]
"""The rules that precede the cluster's own audit rules, which are then validated but never used."""
_AUDIT_POLICY = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": _AUDIT_RULES}


class Configuration(msgspec.Struct, kw_only=True):
    """The flags and files of one component in the sandbox.

    Attributes:
        files: The files to write, by their path inside the sandbox.
        replaced: The names of the flags that differ from production.
        omitted: Descriptions of the settings that the sandbox cannot reproduce.
    """

    flags: list[str] = []
    files: dict[str, bytes] = {}
    replaced: set[str] = set()
    omitted: set[str] = set()


def configure(
    name: str, component: Component, disabled_plugins: Iterable[str] = ()
) -> Configuration:
    """Return the sandbox configuration of the component `name`, such as "kube-apiserver".

    Args:
        disabled_plugins: The admission plugins to turn off, even if the flags enable them.
    """
    result, disabled = Configuration(), set(disabled_plugins)
    original = [_canonical(flag) for flag in flags.normalize(component.flags) if flag[:2] == "--"]
    fixed = dict(_ALWAYS_SET[name])
    if name == API_SERVER:
        # The address is never used, but must have the IP family of the first Service range.
        ranges = flags.value_of(original, "--service-cluster-ip-range") or ""
        fixed["--advertise-address"] = "2001:db8::1" if ":" in ranges.split(",")[0] else "192.0.2.1"
        result.files[path_of("abac.json")] = msgspec.json.encode(_ALLOW_ALL)
        result.files[path_of("audit.json")] = msgspec.json.encode(_AUDIT_POLICY)

    for number, flag in enumerate(original):
        flag_name, _, value = flag.partition("=")
        if flag_name in fixed or flag_name.startswith(_REMOVED_PREFIXES):
            continue
        if flag_name[2:] in FILES and value in component.files:
            path = path_of(f"{name}-{number}")
            result.files[path] = _adapt_file(component.files[value], component, result, disabled)
            result.flags.append(f"{flag_name}={path}")
            continue
        if flag_name[2:] in FILES and value:
            result.omitted.add(f"the file in {name} {flag_name}, which pawl could not read")
        if flag_name == "--cloud-provider" and value not in ("", "external"):
            result.omitted.add(f"the in-tree cloud provider of {name}")
        result.flags.append(_adapt_flag(flag, name))

    result.flags += [f"{flag_name}={value}" for flag_name, value in fixed.items()]
    if name == API_SERVER and not flags.value_of(result.flags, "--audit-policy-file"):
        result.flags.append(f"--audit-policy-file={path_of('audit.json')}")
    if disabled:
        result.flags = [_without_plugins(flag, disabled) for flag in result.flags]
        result.flags.append(f"--disable-admission-plugins={','.join(sorted(disabled))}")
    changed = set(original) ^ set(result.flags)
    copied = {flags.name_of(f) for f in original if f.partition("=")[2] in component.files}
    result.replaced = set(map(flags.name_of, changed)) - (copied - {"--audit-policy-file"})
    return result


def _canonical(flag: str) -> str:
    name, separator, value = flag.partition("=")
    return name.replace("_", "-") + separator + value.strip("\"'")


def _adapt_flag(flag: str, component: str) -> str:
    name, _, value = flag.partition("=")
    if not value or parse_bool(value) is not None or name == "--etcd-prefix":
        return flag
    if name.endswith("-kubeconfig"):
        return f"{name}={path_of(f'{component}.conf')}"
    if name != "--runtime-config":
        for suffixes, replacement in _VALUE_BY_SUFFIX.items():
            if name.endswith(suffixes):
                return f"{name}={replacement}"
    return f"{name}=" if value.startswith("/") else flag


def _without_plugins(flag: str, plugins: Collection[str]) -> str:
    name, _, value = flag.partition("=")
    if name != "--enable-admission-plugins":
        return flag
    return f"{name}={','.join(each for each in value.split(',') if each not in plugins)}"


def _adapt_file(
    data: bytes, component: Component, result: Configuration, disabled: set[str]
) -> bytes:
    """Return a configuration file without references to the host. A file that is not valid is
    returned unchanged, so that the component reports the error."""
    document = _parse(data)
    try:
        match document.get("kind"):
            case "Policy":
                document["rules"] = [*_AUDIT_RULES, *document.get("rules", ())]
                document.pop("omitStages", None)
            case "KubeSchedulerConfiguration":
                connection = document.setdefault("clientConnection", {})
                connection["kubeconfig"] = path_of(f"{SCHEDULER}.conf")
                if document.pop("extenders", None):
                    result.omitted.add("scheduler extenders")
            case "EgressSelectorConfiguration":
                for selection in document.get("egressSelections", ()):
                    selection["connection"] = {"proxyProtocol": "Direct"}
                result.omitted.add("egress proxies, such as Konnectivity")
            case "AdmissionConfiguration":
                for plugin in document.get("plugins", ()):
                    path = plugin.pop("path", "")
                    if not path or "configuration" in plugin:
                        continue
                    if nested := _parse(component.files.get(path, b"")):
                        plugin["configuration"] = nested
                    else:
                        disabled.add(plugin["name"])
                        result.omitted.add(
                            f"the admission plugin {plugin['name']}, whose file pawl could not read"
                        )
            case "AuthorizationConfiguration":
                for authorizer in document.get("authorizers", ()):
                    if webhook := authorizer.get("webhook"):
                        webhook["connectionInfo"] = {"type": "KubeConfigFile", "kubeConfigFile": ""}
            case _:
                return data
        return msgspec.json.encode(_with_webhook_stub(document))
    except AttributeError, KeyError, TypeError:
        return data


def _parse(data: bytes) -> Json:
    try:
        return first_mapping(data)
    except Unparsable:
        return {}


def _with_webhook_stub(value: Any) -> Any:
    """Point every `kubeConfigFile` field in a document at the webhook stub."""
    if isinstance(value, list):
        return [_with_webhook_stub(item) for item in value]
    if not isinstance(value, dict):
        return value
    adapted = {key: _with_webhook_stub(item) for key, item in value.items()}
    return adapted | (
        {"kubeConfigFile": path_of("webhook.conf")} if "kubeConfigFile" in value else {}
    )
