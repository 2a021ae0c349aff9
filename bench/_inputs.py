"""Generate the inputs of the command benchmarks: manifests, stored objects and logs."""

import base64
import gzip
import json
from collections.abc import Iterator
from functools import cache
from typing import Any

import yaml

Object = dict[str, Any]
NAMESPACES = 50
CREATED = "2026-01-01T00:00:00Z"
REMOVED_API = "policy/v1beta1"
"""Every tool must report the PodDisruptionBudgets that were written with this API version."""
_NUMBER = "NUMBER"


def _workload_template(app: str) -> Object:
    container = {
        "name": "main",
        "image": f"registry.example/{app}:1.0",
        "args": ["--port=8080", "--log-level=info"],
        "env": [{"name": f"VARIABLE_{i}", "value": f"value of variable {i}"} for i in range(20)],
        "ports": [{"name": "http", "containerPort": 8080}],
        "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}},
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
        "volumeMounts": [{"name": "config", "mountPath": "/etc/app", "readOnly": True}],
    }
    volumes = [{"name": "config", "configMap": {"name": app}}]
    spec = {"containers": [container], "volumes": volumes}
    return {"metadata": {"labels": {"app": app}}, "spec": spec}


def application(number: int | str, *, outdated: bool = False) -> list[Object]:
    """Return the five manifests of an application. An outdated one uses `REMOVED_API`."""
    app = f"app-{number}"
    selector = {"matchLabels": {"app": app}}
    backend = {"service": {"name": app, "port": {"number": 80}}}
    paths = [{"path": f"/{i}", "pathType": "Prefix", "backend": backend} for i in range(5)]
    settings = "".join(f"setting_{i} = the value of setting {i}\n" for i in range(80))
    deployment = {"replicas": 4, "selector": selector, "template": _workload_template(app)}
    service = {"clusterIP": "None", "selector": {"app": app}, "ports": [{"port": 80}]}
    ingress = {"rules": [{"host": f"{app}.example", "http": {"paths": paths}}]}
    budget = {"maxUnavailable": 1, "selector": selector}
    return [
        {"apiVersion": api, "kind": kind, "metadata": {"name": app, "labels": {"app": app}}} | body
        for api, kind, body in (
            ("apps/v1", "Deployment", {"spec": deployment}),
            ("v1", "Service", {"spec": service}),
            ("v1", "ConfigMap", {"data": {"app.conf": settings}}),
            ("networking.k8s.io/v1", "Ingress", {"spec": ingress}),
            (REMOVED_API if outdated else "policy/v1", "PodDisruptionBudget", {"spec": budget}),
        )
    ]


def is_outdated(number: int) -> bool:
    return number % 40 == 0


def documents(number: int) -> list[str]:
    """Return an application's manifests as YAML."""
    return [text.replace(_NUMBER, str(number)) for text in _templates(is_outdated(number))]


@cache
def _templates(outdated: bool) -> list[str]:
    # The JSON round trip removes shared values, which PyYAML would write as aliases.
    manifests = json.loads(json.dumps(application(_NUMBER, outdated=outdated)))
    return [yaml.safe_dump(manifest) for manifest in manifests]


def as_list(texts: list[str]) -> str:
    """Return YAML documents as one List, in the layout of `kubectl get -o yaml`."""
    items = "".join("- " + text.rstrip("\n").replace("\n", "\n  ") + "\n" for text in texts)
    return f'apiVersion: v1\nitems:\n{items}kind: List\nmetadata:\n  resourceVersion: ""\n'


def stored_application(number: int, nodes: int) -> Iterator[Object]:
    """Yield the ten objects of a running application. One in 15 also has a Helm release."""
    app, namespace = f"app-{number}", f"ns-{number % NAMESPACES}"
    manifests = application(number, outdated=is_outdated(number))
    for manifest in manifests:
        applied = {"kubectl.kubernetes.io/last-applied-configuration": json.dumps(manifest)}
        stored = _stored(manifest, namespace, annotations=applied)
        if stored["apiVersion"] == REMOVED_API:
            stored["apiVersion"] = "policy/v1"
        if stored["kind"] == "Deployment":
            counts = ("replicas", "readyReplicas", "availableReplicas", "updatedReplicas")
            stored["status"] = dict.fromkeys(counts, 4)
        if stored["kind"] == "PodDisruptionBudget":
            stored["status"] = {
                "disruptionsAllowed": 1, "currentHealthy": 4, "desiredHealthy": 3, "expectedPods": 4
            }  # fmt: skip
        yield stored
    labels = {"app": app, "pod-template-hash": "5d8f7c9b6"}
    metadata = {"name": f"{app}-5d8f7c9b6", "labels": labels}
    replica_set = manifests[0] | {"kind": "ReplicaSet", "metadata": metadata}
    yield _stored(replica_set, namespace, ownerReferences=[_owner("Deployment", app)])
    for replica in range(4):
        template = _workload_template(app)
        template["metadata"] = {"name": f"{app}-5d8f7c9b6-{replica}", "labels": labels}
        template["spec"]["nodeName"] = f"node-{1 + (4 * number + replica) % nodes}"
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        running = template | {"apiVersion": "v1", "kind": "Pod", "status": status}
        owner = _owner("ReplicaSet", f"{app}-5d8f7c9b6")
        yield _stored(running, namespace, ownerReferences=[owner])
    if number % 15 == 0:
        yield _stored(_helm_release(number, namespace), namespace)


def _owner(kind: str, name: str) -> Object:
    uid = f"{kind}-{name}"
    return {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": uid, "controller": True}


def _stored(manifest: Object, namespace: str = "", **metadata: Any) -> Object:
    """Add the metadata that the API server stores with an object."""
    entry = {
        "manager": "kubectl",
        "operation": "Update",
        "apiVersion": manifest["apiVersion"],
        "time": CREATED,
        "fieldsType": "FieldsV1",
        "fieldsV1": {f"f:field-{i}": {"f:value": {}, "f:other": {}} for i in range(20)},
    }
    metadata |= manifest["metadata"] | {
        "namespace": namespace,
        "uid": f"{manifest['kind']}-{manifest['metadata']['name']}",
        "creationTimestamp": CREATED,
        "managedFields": [entry],
    }
    return manifest | {"metadata": metadata}


def _helm_release(number: int, namespace: str) -> Object:
    name = f"app-{number}"
    release = {
        "name": name,
        "namespace": namespace,
        "version": 1,
        "info": {"status": "deployed", "last_deployed": CREATED},
        "chart": {"metadata": {"name": "app", "version": "1.0.0"}},
        "manifest": "".join(f"---\n{text}" for text in documents(number)),
    }
    encoded = base64.b64encode(base64.b64encode(gzip.compress(json.dumps(release).encode())))
    labels = {"owner": "helm", "name": name, "status": "deployed", "version": "1"}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "helm.sh/release.v1",
        "metadata": {"name": f"sh.helm.release.v1.{name}.v1", "labels": labels},
        "data": {"release": encoded.decode()},
    }


def stored_node(number: int, version: str) -> Object:
    """Return a Ready node. Node 0 is the control plane, and all addresses are on loopback."""
    labels = {} if number else {"node-role.kubernetes.io/control-plane": ""}
    resources = {"cpu": "16", "memory": "64Gi", "pods": "110"}
    address = f"127.0.{number // 250}.{number % 250 + 1}"
    status = {
        "addresses": [{"type": "InternalIP", "address": address}],
        "conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": CREATED}],
        "capacity": resources,
        "allocatable": resources,
        "nodeInfo": {
            "kubeletVersion": f"v{version}",
            "operatingSystem": "linux",
            "architecture": "amd64",
            "containerRuntimeVersion": "containerd://2.2.0",
        },
    }
    metadata = {"name": f"node-{number}", "labels": labels}
    return _stored({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status})


def changelog(notes: int) -> str:
    """Return a CHANGELOG-1.34.md with this many release notes."""
    lines = [
        f"- Changed the `--option-{n}` flag of the kubelet to accept a list of values. "
        f"([#{n}](https://example.com/pull/{n}), [@author](https://example.com)) [SIG Node]\n"
        for n in range(100_000, 100_000 + notes)
    ]
    head = "# v1.34.0\n\n## Changelog since v1.33.0\n\n## Changes by Kind\n\n### API Change\n\n"
    return head + "".join(lines)


def pod(number: int) -> dict[str, object]:
    """Return a realistic pod object, most of which consists of managed fields."""
    app = f"app-{number % 400}"
    managed: dict[str, object] = {f"f:field-{i}": {"f:value": {}, "f:other": {}} for i in range(90)}
    container = {
        "name": "main",
        "image": f"registry.example/{app}:1.0",
        "env": [{"name": f"VARIABLE_{i}", "value": "x" * 20} for i in range(12)],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "volumeMounts": [{"name": "token", "mountPath": "/var/run/secrets", "readOnly": True}],
    }
    return {
        "metadata": {
            "name": f"{app}-5d8f7c9b6-{number:05d}",
            "namespace": f"ns-{number % 50}",
            "uid": f"00000000-0000-0000-0000-{number:012d}",
            "resourceVersion": str(number),
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "labels": {"app": app, "pod-template-hash": "5d8f7c9b6"},
            "ownerReferences": [
                {
                    "apiVersion": "apps/v1",
                    "kind": "ReplicaSet",
                    "name": f"{app}-5d8f7c9b6",
                    "uid": "0",
                    "controller": True,
                }
            ],
            "managedFields": [
                {
                    "manager": m,
                    "operation": "Update",
                    "apiVersion": "v1",
                    "time": "2026-01-01T00:00:00Z",
                    "fieldsType": "FieldsV1",
                    "fieldsV1": managed,
                }
                for m in ("kube-controller-manager",)
            ],
        },
        "spec": {
            "nodeName": f"node-{number % 500}",
            "containers": [container],
            "volumes": [{"name": "token", "projected": {"sources": []}}],
            "tolerations": [{"key": f"t{i}", "operator": "Exists"} for i in range(4)],
        },
        "status": {
            "phase": "Running",
            "conditions": [
                {"type": t, "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
                for t in ("Initialized", "Ready", "ContainersReady", "PodScheduled")
            ],
        },
    }


def audit_record(number: int, *, deprecated: bool) -> bytes:
    """Return an 880-byte audit record at the Metadata level."""
    group, version, resource_ = (
        ("batch", "v1beta1", "cronjobs") if deprecated else ("coordination.k8s.io", "v1", "leases")
    )
    node = f"worker-{number % 300}"
    audit_annotations = {
        "authorization.k8s.io/decision": "allow",
        "authorization.k8s.io/reason": "",
    }
    if deprecated:
        audit_annotations |= {"k8s.io/deprecated": "true", "k8s.io/removed-release": "1.25"}
    body = {
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "level": "Metadata",
        "auditID": f"3f0e0b7c-9c1b-4c59-9a28-{number:012d}",
        "stage": "ResponseComplete",
        "requestURI": f"/apis/{group}/{version}/namespaces/kube-node-lease/{resource_}/{node}",
        "verb": "update",
        "user": {
            "username": f"system:node:{node}",
            "groups": ["system:nodes", "system:authenticated"],
        },
        "sourceIPs": [f"198.18.{number % 200}.21"],
        "userAgent": "kubelet/v1.24.0 (linux/amd64) kubernetes/4ce5a89"
        if not deprecated
        else f"operator-{number % 7}/v0.3",
        "objectRef": {
            "resource": resource_,
            "namespace": "kube-node-lease",
            "name": node,
            "uid": f"c9a1b3d4-0000-0000-0000-{number:012d}",
            "apiGroup": group,
            "apiVersion": version,
            "resourceVersion": str(number),
        },
        "responseStatus": {"metadata": {}, "code": 200},
        "requestReceivedTimestamp": f"2026-11-24T06:38:46.{number % 1000000:06d}Z",
        "stageTimestamp": f"2026-11-24T06:38:46.{number % 1000000:06d}Z",
        "annotations": audit_annotations,
    }
    return json.dumps(body, separators=(",", ":")).encode()
