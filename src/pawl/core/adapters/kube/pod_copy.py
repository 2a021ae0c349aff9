"""Builds copies of a pod that a node can create containers from, but that run no code.

A copy has every field of the original, including fields that pawl does not know, except for those
that are unsafe or exclusive. The command of each container does not exist, so the runtime fails at
the last step of its start. Init containers become regular containers, because the first failure
would block the others. The copy has none of the original's labels or owners, so no Service,
controller or operator selects it.
"""

import re
import secrets
from collections.abc import Iterator
from copy import deepcopy
from typing import Any

from pawl.core.model.facts.markers import IMAGE_CHECK

Object = dict[str, Any]

COMMAND = "/proc/pawl-pod-check"
"""A path that no image or volume can provide, because the runtime mounts procfs at /proc."""
SCHEDULER = "pawl-pod-check"
"""No scheduler has this name, so a copy reaches a node only when pawl binds it."""
REMOVED_FROM_POD = (
    # Kubernetes sets these, and rejects some of them in a new pod.
    "ephemeralContainers", "nodeName", "overhead", "preemptionPolicy", "priority",
    # These reserve resources, or affect where other pods are scheduled.
    "resourceClaims", "resources", "schedulingGroup", "topologySpreadConstraints", "workloadRef",
)  # fmt: skip
REMOVED_FROM_CONTAINER = (
    # Hooks run code. Host ports and block devices are exclusive.
    "lifecycle", "ports", "volumeDevices",
    # These restart a container.
    "resizePolicy", "restartPolicy", "restartPolicyRules",
)  # fmt: skip
PROBES = ("livenessProbe", "readinessProbe", "startupProbe")
NAMESPACED_VOLUMES = {"configMap", "projected", "secret"}
LOCAL_VOLUMES = {*NAMESPACED_VOLUMES, "downwardAPI", "emptyDir", "hostPath", "image"}
"""The volume types that the kubelet provides itself. Any other type may hold application data."""
_KUBELET_ANNOTATION = re.compile(r"(container\.)?(apparmor|seccomp)\.security\.\w+\.kubernetes.io/")
"""Matches the annotations that are kept. Others can request the original's IP address."""
_METADATA_FIELD = re.compile(r"metadata\.(labels|annotations)\['(.+)'\]")
_NO_REQUESTS = {"cpu": "0", "memory": "0"}
_SMALL_LIMITS = {"cpu": "100m", "memory": "64Mi"}


def copies(original: Object, lifetime: int) -> Iterator[Object]:
    """Yield copies for the original's namespace, for use until admission control accepts one.

    The first requests no resources, so it takes no capacity from other pods. The second also has
    small limits, to fit into a quota. The third has the original's CPU and memory, to satisfy a
    LimitRange. The kubelet stops each copy after `lifetime` seconds, even if pawl was killed.
    """
    for overrides in ({"requests": _NO_REQUESTS}, _small_resources(), {}):
        pod = _copy(original, lifetime)
        for container in pod["spec"]["containers"]:
            container["resources"] |= overrides
        yield pod


def copy_for_kube_system(original: Object, lifetime: int) -> Object:
    """Return a copy for kube-system, without the references to the original's namespace. They
    would resolve to the objects of kube-system, which the pod's owner must not be able to use."""
    pod = _copy(original, lifetime)
    pod["metadata"]["namespace"] = "kube-system"
    spec = pod["spec"]
    for field in ("imagePullSecrets", "serviceAccount", "serviceAccountName"):
        spec.pop(field, None)
    spec["automountServiceAccountToken"] = False
    _keep_volumes(spec, [v for v in spec["volumes"] if NAMESPACED_VOLUMES.isdisjoint(v)])
    for container in spec["containers"]:
        container["resources"] = _small_resources()
        container.pop("envFrom", None)
        for variable in container.get("env", ()):
            if variable.get("valueFrom", {}).keys() & {"configMapKeyRef", "secretKeyRef"}:
                del variable["valueFrom"]
        # The expression may need one of the removed variables.
        container["volumeMounts"] = [m for m in container["volumeMounts"] if "subPathExpr" not in m]
    return pod


def replacement(original: Object) -> Object:
    """Return the pod that the original's controller would create. It is only for a dry run."""
    kept = ("namespace", "labels", "annotations", "ownerReferences")
    metadata = {key: value for key, value in original["metadata"].items() if key in kept}
    spec = {
        k: v for k, v in original["spec"].items() if k not in ("ephemeralContainers", "nodeName")
    }
    return {"metadata": {**metadata, "name": _new_name()}, "spec": spec}


def is_inert(pod: Object) -> bool:
    """Return whether a copy still runs no code, mounts no data and waits for its binding after
    admission control."""
    spec = pod["spec"]
    return (
        spec.get("schedulerName") == SCHEDULER
        and not any(map(spec.get, ("initContainers", "nodeName", "schedulingGates")))
        and all(c.get("command") == [COMMAND] for c in spec["containers"])
        and all(LOCAL_VOLUMES.intersection(volume) for volume in spec.get("volumes", ()))
    )


def _new_name() -> str:
    return f"pawl-image-check-{secrets.token_hex(4)}"


def _small_resources() -> Object:
    return {"requests": _NO_REQUESTS, "limits": _SMALL_LIMITS}


def _copy(original: Object, lifetime: int) -> Object:
    source, spec = original["metadata"], deepcopy(original["spec"])
    for field in REMOVED_FROM_POD:
        spec.pop(field, None)
    for field in ("podAffinity", "podAntiAffinity"):
        spec.get("affinity", {}).pop(field, None)
    if spec.get("priorityClassName", "").startswith("system-"):
        del spec["priorityClassName"]  # The kubelet evicts other pods to admit a critical one.
    spec["containers"] = [*spec.pop("initContainers", ()), *spec["containers"]]
    for container in spec["containers"]:
        _disarm(container, source)
    _keep_volumes(spec, [volume for volume in spec.get("volumes", ()) if _is_harmless(volume)])
    spec |= {
        "schedulerName": SCHEDULER,
        "restartPolicy": "Never",
        "activeDeadlineSeconds": lifetime,
        "terminationGracePeriodSeconds": 0,
    }
    annotations = source.get("annotations", {})
    kept = {key: value for key, value in annotations.items() if _KUBELET_ANNOTATION.match(key)}
    metadata = {
        "namespace": source["namespace"],
        "name": _new_name(),
        "labels": {IMAGE_CHECK: "true", "sidecar.istio.io/inject": "false"},
        "annotations": {**kept, "linkerd.io/inject": "disabled"},
    }
    return {"metadata": metadata, "spec": spec}


def _disarm(container: Object, metadata: Object) -> None:
    """Change a container so that it runs no code and reserves no device. `metadata` is that of the
    original pod."""
    for field in REMOVED_FROM_CONTAINER:
        container.pop(field, None)
    container["command"] = [COMMAND]
    for probe in container.keys() & PROBES:  # Admission policies often require probes.
        container[probe] = {"exec": {"command": [COMMAND]}}
    resources = container.get("resources", {})
    container["resources"] = {
        kind: {name: value for name, value in amounts.items() if name in ("cpu", "memory")}
        for kind, amounts in resources.items()
        if kind != "claims"
    }
    for variable in container.get("env", ()):
        source = variable.get("valueFrom", {})
        if found := _METADATA_FIELD.fullmatch(source.get("fieldRef", {}).get("fieldPath", "")):
            variable["value"] = metadata.get(found[1], {}).get(found[2], "")
            del variable["valueFrom"]
        elif "fileKeyRef" in source:  # An init container would write the file.
            del variable["valueFrom"]


def _is_harmless(volume: Object) -> bool:
    """Return whether mounting a volume leaves data, the host and its huge pages untouched."""
    if "hostPath" in volume:  # The other types create a missing path.
        return volume["hostPath"].get("type", "") not in ("", "DirectoryOrCreate", "FileOrCreate")
    if volume.get("emptyDir", {}).get("medium", "").startswith("HugePages"):
        return False
    return bool(LOCAL_VOLUMES.intersection(volume))


def _keep_volumes(spec: Object, volumes: list[Object]) -> None:
    """Reduce a pod to these volumes, and remove the mounts that depend on writes."""
    spec["volumes"] = volumes
    names = {volume["name"] for volume in volumes}
    # The kubelet creates a missing subPath as a directory. That would change the host, or take the
    # place of a file that an init container writes.
    writable = {volume["name"] for volume in volumes if volume.keys() & {"emptyDir", "hostPath"}}
    for container in spec["containers"]:
        mounts = []
        for mount in container.get("volumeMounts", ()):
            creates_path = mount["name"] in writable and mount.keys() & {"subPath", "subPathExpr"}
            if mount["name"] in names and not creates_path:
                mount.pop("mountPropagation", None)
                mounts.append(mount)
        container["volumeMounts"] = mounts
