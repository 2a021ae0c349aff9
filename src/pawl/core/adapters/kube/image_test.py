"""Tests whether a node can get the images of a pod, without running any of their binaries.

The test pod has the same images, pull policies, pull secrets and service account, so the kubelet
pulls as it would for the real pod. Its command does not exist, so its containers then fail to
start. It has none of the pod's labels, volumes or environment variables.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import anyio

from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.network_test_pod import NONROOT_USER
from pawl.core.adapters.kube.paths import namespaced_path, object_path, segment
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.markers import IMAGE_CHECK
from pawl.core.model.kube.api_pods import PlacedPod
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.text import single_line

Object = dict[str, Any]

COMMAND = "/dev/null/pawl-image-check"
"""A path that no image can contain, because the runtime creates /dev/null as a device."""
POLL_SECONDS = 0.5
FAILURE_SECONDS = 45.0
"""The time for which a pull must keep failing. The kubelet retries after 10 and 30 seconds."""
_PULL_ERRORS = (
    "ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "ImageInspectError",
    "InvalidImageName", "RegistryUnavailable", "SignatureValidationFailed",
)  # fmt: skip
_START_ERRORS = ("CreateContainerConfigError", "CreateContainerError", "RunContainerError")
"""The kubelet's reasons for a failed pull (pkg/kubelet/images), and for a failure after a
successful one (pkg/kubelet/kuberuntime)."""
_INHERITED = ("imagePullSecrets", "serviceAccountName", "hostNetwork", "runtimeClassName")


async def test_images(
    client: KubeClient, pod: str, node: str, seconds: float, on_poll: Callable[[], None]
) -> Verdict:
    """Implement `Kube.test_images`."""
    namespace, _, name = pod.partition("/")
    original = await client.find(object_path(namespace, "Pod", name), Object)
    target = await client.find(f"{PATHS['Node']}/{segment(node)}", Object)
    if original is None or target is None:
        raise Unreachable(f"pod {pod} or node {node} was deleted during the image check")
    spec = original["spec"]
    cached = {n for i in target["status"].get("images") or () for n in i.get("names") or ()}
    cached |= {n.removeprefix(p) for n in cached for p in ("docker.io/", "docker.io/library/")}
    containers = [
        c
        for c in (*spec.get("initContainers", ()), *spec["containers"])
        if c["imagePullPolicy"] == "Always" or c["image"] not in cached
    ]
    if not containers:
        return HOLDS
    obstacles = []
    for place, body in _manifests(namespace, spec, containers):
        body["spec"] |= {"nodeName": node, "activeDeadlineSeconds": int(seconds) + 60}
        path = object_path(place, "Pod", body["metadata"]["name"])
        try:
            await client.done("POST", namespaced_path(place, "Pod"), body, 409)
            verdict = await _wait_for_pulls(client, path, body, seconds, on_poll)
        except KubeRefused as error:
            if isinstance(error, Unreachable):
                raise
            obstacles.append(single_line(str(error)))
            continue
        finally:
            with suppress(KubeRefused, Unreachable):  # The end of the run tries again.
                await client.done("DELETE", path, None, 404)
        if verdict == HOLDS or place == namespace or not spec.get("imagePullSecrets"):
            return verdict
    return Unknown(obstacles[0])


async def delete_image_tests(client: KubeClient) -> None:
    """Implement `Kube.delete_image_tests`."""
    for pod in await client.list_all(PATHS["Pod"], PlacedPod, {"labelSelector": IMAGE_CHECK}):
        if (meta := pod.metadata).is_pawl_test:
            await client.done("DELETE", object_path(meta.namespace, "Pod", meta.name), None, 404)


def _manifests(
    namespace: str, spec: Object, containers: list[Object]
) -> Iterator[tuple[str, Object]]:
    """Yield test pods with their namespaces, for use until admission control accepts one.

    The first requests no resources, to fit into a quota. The second has the original's CPU and
    memory, to satisfy a LimitRange. The third avoids the namespace's policies, but has no pull
    secrets. All meet the restricted Pod Security Standard, unless the original uses `hostNetwork`.
    """
    small = {"requests": {"cpu": "0", "memory": "0"}, "limits": {"cpu": "100m", "memory": "64Mi"}}
    for place, is_small in ((namespace, True), (namespace, False), ("kube-system", True)):
        metadata = {
            "name": f"pawl-image-check-{secrets.token_hex(4)}",
            "labels": {IMAGE_CHECK: "true", "sidecar.istio.io/inject": "false"},
            "annotations": {"linkerd.io/inject": "disabled"},
        }
        test_spec = {
            **{key: spec[key] for key in _INHERITED if key in spec and place == namespace},
            "tolerations": spec.get("tolerations"),
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 0,
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "securityContext": {
                "runAsNonRoot": True,
                "runAsUser": spec.get("securityContext", {}).get("runAsUser") or NONROOT_USER,
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "containers": [
                {
                    "name": f"image-{index}",
                    "image": c["image"],
                    "imagePullPolicy": c["imagePullPolicy"],
                    "command": [COMMAND],
                    "resources": small if is_small else _cpu_and_memory(c.get("resources", {})),
                    "securityContext": {
                        "allowPrivilegeEscalation": False,
                        "readOnlyRootFilesystem": True,
                        "capabilities": {"drop": ["ALL"]},
                    },
                }
                for index, c in enumerate(containers)
            ],
        }
        yield place, {"metadata": metadata, "spec": test_spec}


def _cpu_and_memory(resources: Object) -> Object:
    return {
        kind: {k: v for k, v in resources.get(kind, {}).items() if k in ("cpu", "memory")}
        for kind in ("requests", "limits")
    }


async def _wait_for_pulls(
    client: KubeClient, path: str, body: Object, seconds: float, on_poll: Callable[[], None]
) -> Verdict:
    missing = {c["name"]: c["image"] for c in body["spec"]["containers"]}
    deadline, failing_since = anyio.current_time() + seconds, None
    while True:
        await anyio.sleep(POLL_SECONDS)
        on_poll()
        status, failure = (await client.get(path, Object))["status"], ""
        for c in (c for c in status.get("containerStatuses", ()) if c["name"] in missing):
            state = c.get("state", {})
            reason = state.get("waiting", {}).get("reason")
            # A container of a rejected pod is also "terminated", but has no ID.
            if c.get("containerID") or "running" in state or reason in _START_ERRORS:
                del missing[c["name"]]
            elif reason in _PULL_ERRORS:
                failure = f"{missing[c['name']]} ({reason}: {state['waiting'].get('message', '')})"
        if not missing:
            return HOLDS
        now = anyio.current_time()
        if failure:
            failing_since = failing_since or now
            if now >= min(deadline, failing_since + FAILURE_SECONDS):
                return Violated(single_line(failure))
        elif status.get("phase") == "Failed":
            return Unknown(single_line(f"the test pod failed: {status.get('message', '')}"))
        elif now >= deadline:
            images = single_line(", ".join(missing.values()))
            return Unknown(f"the test pod did not pull {images} within {seconds:.0f} s")
