"""Compare a chart's CustomResourceDefinition with the one in the cluster."""

from typing import Any

from pawl.core.formats.pruning import PRESERVE, Schema, keeps_everything

Crd = dict[str, Any]
KIND = "CustomResourceDefinition"
_CHANNEL = "gateway.networking.k8s.io/channel"
_MEANINGFUL_ZEROS = ("default", "min", "max", "additionalProperties")
"""Prefixes of the schema keywords for which false or 0 differs from an unset keyword."""


def apis(crd: Crd) -> set[str]:
    """Return the APIs that a CRD serves, such as "example.com/v1/Widget"."""
    spec = crd["spec"]
    served = [version["name"] for version in spec["versions"] if version.get("served")]
    return {f"{spec['group']}/{name}/{spec['names']['kind']}" for name in served}


def helm_release(crd: Crd) -> str:
    """Return the Helm release whose templates contain a CRD, as "NAMESPACE/NAME", or ""."""
    annotations = _annotations(crd)
    name = annotations.get("meta.helm.sh/release-name")
    return f"{annotations.get('meta.helm.sh/release-namespace')}/{name}" if name else ""


def lost_versions(live: Crd, new: Crd) -> tuple[str, ...]:
    """Return the versions in which objects may be stored, and that the new CRD lacks."""
    return tuple(name for name in _stored_versions(live) if name not in _versions(new))


def skip_reason(live: Crd, new: Crd, release: str) -> str | None:
    """Return why a release must not overwrite a CRD, or None. Many charts bundle the CRDs of other
    projects."""
    if (owner := helm_release(live)) not in ("", release):
        return f"Helm release {owner} manages it"
    keys = {*_annotations(live), *(live["metadata"].get("labels") or ())}
    if keys & {"argocd.argoproj.io/tracking-id", "kustomize.toolkit.fluxcd.io/name"}:
        return "Argo CD or Flux manages it"
    if _annotations(live).get(_CHANNEL) != _annotations(new).get(_CHANNEL):
        return "the cluster uses another Gateway API release channel"
    return None


def narrowed_schemas(live: Crd, new: Crd) -> dict[str, list[tuple[Schema, Schema]]]:
    """Return the (old, new) schemas that could prune an object, by the version to read it in."""
    # An update keeps the settings that the new CRD omits.
    new = new | {"spec": live["spec"] | new["spec"]}
    before, after, storage = _schemas(live), _schemas(new), _storage(live)
    served = [name for name, version in _versions(live).items() if version.get("served")]
    changes = [(name, name) for name in served]
    # Without a webhook, the same fields are stored under the schema of another version.
    if served and (new["spec"].get("conversion") or {}).get("strategy") != "Webhook":
        sources = [storage] if storage in served else served
        changes += [(name, target) for name in sources for target in (storage, _storage(new))]
    found: dict[str, list[tuple[Schema, Schema]]] = {}
    for source, target in dict.fromkeys(changes):
        if target in after and not keeps_everything(before[source], after[target]):
            found.setdefault(source, []).append((before[source], after[target]))
    return found


def has_all_fields(live: Crd, new: Crd) -> bool:
    """Return whether the cluster's CRD has each field of the new one, in their common versions."""
    before, after = _schemas(live), _schemas(new)
    return all(keeps_everything(after[name], before[name]) for name in before.keys() & after.keys())


def with_existing_versions(live: Crd, new: Crd) -> Crd:
    """Return the new CRD with the API versions that only the cluster has. The running add-on, its
    Helm release and a rollback may need them."""
    versions = _versions(new)
    for name, version in _versions(live).items():
        versions.setdefault(name, version | {"storage": False})
    return new | {"spec": new["spec"] | {"versions": list(versions.values())}}


def differs(live: Crd, new: Crd) -> bool:
    """Return whether the new CRD has other versions, schemas or names."""
    names = live["spec"]["names"]
    before = _without_defaults([_versions(live), names])
    return before != _without_defaults([_versions(new), names | new["spec"]["names"]])


def after_update(live: Crd | None, new: Crd) -> Crd:
    """Predict the CRD in the cluster, including its stored versions."""
    stored = _stored_versions(live or {})
    storage = [name for name, v in _versions(new).items() if v["storage"] and name not in stored]
    return new | {"status": {"storedVersions": [*stored, *storage]}}


def _annotations(crd: Crd) -> dict[str, str]:
    return crd["metadata"].get("annotations") or {}


def _stored_versions(crd: Crd) -> list[str]:
    return crd.get("status", {}).get("storedVersions") or []


def _versions(crd: Crd) -> dict[str, dict[str, Any]]:
    return {version["name"]: {"storage": False} | version for version in crd["spec"]["versions"]}


def _storage(crd: Crd) -> str:
    return next((name for name, version in _versions(crd).items() if version["storage"]), "")


def _schemas(crd: Crd) -> dict[str, Schema]:
    if crd["spec"].get("preserveUnknownFields"):  # the default of apiextensions.k8s.io/v1beta1
        return {name: {PRESERVE: True} for name in _versions(crd)}
    return {
        name: (version.get("schema") or {}).get("openAPIV3Schema") or {}
        for name, version in _versions(crd).items()
    }


def _without_defaults(node: object) -> object:
    """Remove the empty values that the API server does not store."""
    if isinstance(node, list):
        return [_without_defaults(item) for item in node]
    if not isinstance(node, dict):
        return node
    return {
        key: _without_defaults(value)
        for key, value in node.items()
        if value not in (None, "", [], 0) or key.startswith(_MEANINGFUL_ZEROS)
    }
