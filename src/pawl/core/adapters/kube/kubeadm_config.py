"""Read and edit the ClusterConfiguration in the kubeadm-config ConfigMap.

The document is edited as a YAML node tree, so that every other value keeps its exact spelling.
"""

from collections.abc import Iterable

import yaml

from pawl.core.documents.values import scalar
from pawl.core.documents.writing import TAG, child, compose, dump, serialize
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import KubeadmState
from pawl.core.model.facts.images import FROZEN_REGISTRY, REGISTRY, version_of
from pawl.core.model.version import Minor, Version, parse_reported_version
from pawl.core.model.version_table import (
    KUBEADM_CONFIG_APIS_REMOVED,
    KUBEADM_NEW_REGISTRY_SINCE,
    KUBEADM_V1BETA4_SINCE,
)

RECORDED_ETCD_TAG = "pawl.dev/etcd-image-tag"
"""The annotation of kubeadm-config that repeats an `etcd.local.imageTag` that pawl has set. A tag
with another value is the operator's choice."""
_IMAGE_FIELDS = ("apiVersion", "kind", "kubernetesVersion", "imageRepository", "dns")
_V1BETA4_FIELDS = (
    "caCertificateValidityPeriod",
    "certificateValidityPeriod",
    "disabled",
    "encryptionAlgorithm",
    "extraEnvs",
    "proxy",
)
"""The fields that v1beta3 lacks (https://kubernetes.io/docs/reference/config-api/)."""


def parse_state(text: str, recorded_etcd_tag: str = "") -> KubeadmState:
    """Return the versions that a ClusterConfiguration selects. They are unknown if it is
    invalid. `recorded_etcd_tag` is the value of the annotation `RECORDED_ETCD_TAG`."""
    if not text.strip():
        return KubeadmState(exists=False)
    try:
        root = _parse(text)
        version = _child(root, "kubernetesVersion", _string("")).value
        tag = _child(_child(root, "dns", _mapping()), "imageTag", _string("")).value
        certificates = _child(root, "certificatesDir", _string("")).value
        etcd = _child(root, "etcd", _mapping())
        external = _child(etcd, "external", _mapping()).value
        etcd_tag = _child(_child(etcd, "local", _mapping()), "imageTag", _string("")).value
        disabled = []
        for add_on, key in (("coredns", "dns"), ("kube-proxy", "proxy")):
            section = _child(root, key, _mapping())
            if scalar(_child(section, "disabled", _string("")).value) is True:
                disabled.append(add_on)
    except StepFailed:
        return KubeadmState()
    return KubeadmState(
        version=parse_reported_version(version) or "",
        coredns=version_of(f"coredns:{tag}") if tag else None,
        disabled_add_ons=tuple(disabled),
        certificates=certificates,
        external_etcd=bool(external),
        etcd_tag=etcd_tag,
        is_etcd_tag_recorded=bool(etcd_tag) and etcd_tag == recorded_etcd_tag,
    )


def with_etcd_tag(text: str, tag: str) -> str:
    """Return the ClusterConfiguration with `etcd.local.imageTag`, or without it if `tag` is ""."""
    root = _parse(text)
    local = _child(_child(root, "etcd", _mapping()), "local", _mapping())
    local.value = [(key, value) for key, value in local.value if key.value != "imageTag"]
    if tag:
        local.value.append((_string("imageTag"), _string(tag)))
    return serialize(root)


def with_api_server_flags(text: str, flags: Iterable[str]) -> str:
    """Return kubeadm's ClusterConfiguration with `flags` ("--name=value") appended to
    `apiServer.extraArgs`.

    A flag that is already configured keeps its value. `extraArgs` is a map up to v1beta3 and a list
    in later versions. Raises `StepFailed` if the text is not a valid configuration.
    """
    root = _parse(text)
    is_map = str(_child(root, "apiVersion", _string("")).value).endswith(("/v1beta2", "/v1beta3"))
    empty = _mapping() if is_map else yaml.SequenceNode(f"{TAG}seq", [])
    arguments = _child(_child(root, "apiServer", _mapping()), "extraArgs", empty)
    count = len(arguments.value)
    for flag in flags:
        name, _, value = flag.removeprefix("--").partition("=")
        if is_map:
            if all(key.value != name for key, _ in arguments.value):
                arguments.value.append((_string(name), _string(value)))
        elif all(_child(item, "name", _string("")).value != name for item in arguments.value):
            arguments.value.append(_mapping(name=name, value=value))
    return text if len(arguments.value) == count else serialize(root)


def for_version(text: str, version: str) -> str:
    """Return the ClusterConfiguration updated for the given kubeadm version.

    `kubernetesVersion` is raised to `version`, and the frozen image registry is replaced.
    """
    root, target = _parse(text), Version.parse(version)
    before = serialize(root)
    named = _child(root, "kubernetesVersion", _string(""))
    if (current := parse_reported_version(named.value)) is None or Version.parse(current) < target:
        named.value = f"v{version}"
    if target >= KUBEADM_NEW_REGISTRY_SINCE:
        for key, value in root.value:
            if (key.value, value.value) == ("imageRepository", FROZEN_REGISTRY):
                value.value = REGISTRY
    after = serialize(root)
    return text if after == before else after


def for_rollback(text: str, version: str) -> str:
    """Return the ClusterConfiguration for an older Kubernetes version and its kubeadm."""
    root = _parse(text)
    _child(root, "kubernetesVersion", _string("")).value = f"v{version}"
    api_version = _child(root, "apiVersion", _string(""))
    if api_version.value.endswith("/v1beta4") and Minor.parse(version) < KUBEADM_V1BETA4_SINCE:
        api_version.value = api_version.value.replace("/v1beta4", "/v1beta3")
        _convert_to_v1beta3(root)
    return serialize(root)


def for_dry_run(text: str, version: str, certificates: str) -> str:
    """Return the ClusterConfiguration for an older or newer kubeadm, with another
    `certificatesDir`."""
    root = _parse(for_rollback(for_version(text, version), version))
    _child(root, "certificatesDir", _string("")).value = certificates
    return serialize(root)


def certificates_directory(text: str) -> str:
    """Return the `certificatesDir` of a ClusterConfiguration, or kubeadm's default."""
    return str(_child(_parse(text), "certificatesDir", _string("/etc/kubernetes/pki")).value)


def _convert_to_v1beta3(section: yaml.Node, depth: int = 2) -> None:
    """Remove the fields of v1beta4 in place, and convert each `extraArgs` list to a map. Like
    kubeadm's own conversion, keep only the last value of a repeated flag."""
    section.value = [pair for pair in section.value if pair[0].value not in _V1BETA4_FIELDS]
    for index, (key, value) in enumerate(section.value):
        if key.value == "extraArgs" and isinstance(value, yaml.SequenceNode):
            arguments = {
                _child(item, "name", _string("")).value: _child(item, "value", _string("")).value
                for item in value.value
            }
            section.value[index] = key, _mapping(**arguments)
        elif depth and isinstance(value, yaml.MappingNode):
            _convert_to_v1beta3(value, depth - 1)


def with_init_configuration(text: str, **fields: object) -> str:
    """Return kubeadm's ClusterConfiguration as YAML, followed by an InitConfiguration document of
    the same API version."""
    root = _parse(text)
    api_version = _child(root, "apiVersion", _string("")).value
    node = {"apiVersion": api_version, "kind": "InitConfiguration", **fields}
    return f"{serialize(root)}---\n{dump(node)}"


def for_listing_images(text: str, version: str) -> str:
    """Return a `--config` file for `kubeadm config images list` at the given Kubernetes version.

    If that kubeadm cannot read the stored API version, an earlier kubeadm of the same plan
    converts it. Until then, only the fields that select images are passed. The InitConfiguration
    keeps kubeadm from looking for a default route and a node name.
    """
    root = _parse(for_version(text, version))
    _child(root, "kubernetesVersion", _string("")).value = f"v{version}"
    api_version = _child(root, "apiVersion", _string(""))
    group, _, stored = str(api_version.value).rpartition("/")
    readable = [
        api
        for api, removed in KUBEADM_CONFIG_APIS_REMOVED.items()
        if removed is None or Minor.parse(version) < removed
    ]
    if stored in KUBEADM_CONFIG_APIS_REMOVED and stored not in readable:
        api_version.value = f"{group}/{readable[0]}"
        root.value = [(key, value) for key, value in root.value if key.value in _IMAGE_FIELDS]
    return with_init_configuration(
        serialize(root),
        localAPIEndpoint={"advertiseAddress": "192.0.2.1"},
        nodeRegistration={"name": "unused"},
    )


def _parse(text: str) -> yaml.Node:
    try:
        roots = list(compose(text))
    except yaml.YAMLError as error:
        raise _invalid("it is not valid YAML") from error
    if not roots or not isinstance(roots[0], yaml.MappingNode):
        raise _invalid("it is missing or empty")
    if len(roots) > 1:
        raise _invalid("it has several documents")
    return roots[0]


def _child(parent: yaml.Node, key: str, default: yaml.Node) -> yaml.Node:
    """Return the value of a key in a YAML mapping. If the key is absent or empty, set it to
    `default` first."""
    if not isinstance(parent, yaml.MappingNode):
        raise _invalid(f"the parent of `{key}` is not a map")
    parent.flow_style = False
    found = child(parent, key)
    if found is None or not found.value or found.tag == f"{TAG}null":
        parent.value = [(k, v) for k, v in parent.value if k.value != key]
        parent.value.append((_string(key), default))
        return default
    if type(found) is not type(default):
        raise _invalid(f"`{key}` has the wrong type")
    return found


def _string(value: str) -> yaml.ScalarNode:
    return yaml.ScalarNode(f"{TAG}str", value)


def _mapping(**fields: str) -> yaml.MappingNode:
    return yaml.MappingNode(f"{TAG}map", [(_string(k), _string(v)) for k, v in fields.items()])


def _invalid(why: str) -> StepFailed:
    return StepFailed(
        f"cannot use the ClusterConfiguration in the kubeadm-config ConfigMap: {why}. Fix it with "
        "`kubectl -n kube-system edit configmap kubeadm-config`, then run `pawl run`."
    )
