"""Checks that a node can create the containers of a pod, with a copy from `pod_copy`."""

import re
from collections.abc import Callable
from contextlib import suppress

import anyio

from pawl.core.adapters.kube import pod_copy
from pawl.core.adapters.kube.client import WEBHOOK_FAILURE, KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import EventPart
from pawl.core.adapters.kube.paths import namespaced_path, object_path, segment
from pawl.core.adapters.kube.pod_copy import COMMAND, Object
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.markers import IMAGE_CHECK
from pawl.core.model.kube.api_pods import PlacedPod
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.kube.quantity import MILLI, parse
from pawl.core.model.text import single_line
from pawl.core.ports.kube import PodCheck

POLL_SECONDS = 0.5
FAILURE_SECONDS = 45.0
"""The time for which an error must last. The kubelet retries after 10 and 30 seconds."""
_START_FAILURES = ("StartError", "ContainerCannotRun")
"""The reasons with which containerd and Docker report a container whose process did not start."""
_CHANGED = "admission control adds a container, a command or a volume to the copy, or schedules it"
_QUOTA = re.compile(r"exceeded quota: .*, used: (\S+), limited: (\S+)")


async def check_pod(
    client: KubeClient, pod: str, node: str, seconds: float, on_poll: Callable[[], None]
) -> PodCheck:
    """Implement `Kube.check_pod`."""
    namespace, _, name = pod.partition("/")
    original = await client.find(object_path(namespace, "Pod", name), Object)
    if original is None:
        raise Unreachable(f"pod {pod} was deleted while pawl tested a copy of it")
    lifetime, denials = int(seconds) + 60, []
    for copy in pod_copy.copies(original, lifetime):
        outcome = await _test(client, copy, node, seconds, on_poll)
        if not isinstance(outcome, str):
            return PodCheck(outcome)
        denials.append(outcome)

    # The cause may apply only to a copy, such as a required label, or to the replacement too.
    result = await _dry_run(client, pod_copy.replacement(original))
    if isinstance(result, str) and not _fits_quota_after_eviction(result):
        return PodCheck(Unknown(f"the API server rejects a new pod like it: {result}"))
    copy = pod_copy.copy_for_kube_system(original, lifetime)
    verdict = await _test(client, copy, node, seconds, on_poll)
    if isinstance(verdict, str):
        return PodCheck(Unknown(denials[0]))
    if verdict != HOLDS and original["spec"].get("imagePullSecrets"):
        verdict = Unknown(denials[0])  # The missing pull secrets may be the cause.
    return PodCheck(verdict, denial=denials[0])


async def delete_pod_copies(client: KubeClient) -> None:
    """Implement `Kube.delete_pod_copies`."""
    for pod in await client.list_all(PATHS["Pod"], PlacedPod, {"labelSelector": IMAGE_CHECK}):
        if (meta := pod.metadata).is_pawl_test:
            await client.done("DELETE", object_path(meta.namespace, "Pod", meta.name), None, 404)


async def _dry_run(client: KubeClient, pod: Object) -> Object | str:
    """Return the pod as admission control would store it, or the reason for its rejection."""
    path = namespaced_path(pod["metadata"]["namespace"], "Pod")
    try:
        return await client.send("POST", path, pod, Object, dry_run=True)
    except KubeRefused as error:
        if isinstance(error, Unreachable) and WEBHOOK_FAILURE not in error.failure.message:
            raise
        return single_line(error.failure.message or str(error))


def _fits_quota_after_eviction(denial: str) -> bool:
    """Return whether a pod was rejected only because the original still uses the quota. The quota
    is the last admission check, so the others have passed."""
    if not (found := _QUOTA.search(denial)):
        return False
    used, limits = (re.findall(r"=([^,]+)", amounts) for amounts in found.groups())
    return all(parse(a, MILLI) <= parse(b, MILLI) for a, b in zip(used, limits, strict=False))


async def _test(
    client: KubeClient, copy: Object, node: str, seconds: float, on_poll: Callable[[], None]
) -> Verdict | str:
    """Create a copy, bind it to the node, wait for the result, and delete it. Return a string if
    admission control rejects or changes the copy."""
    admitted = await _dry_run(client, copy)
    if isinstance(admitted, str):
        return admitted
    if not pod_copy.is_inert(admitted):
        return _CHANGED
    namespace, name = copy["metadata"]["namespace"], copy["metadata"]["name"]
    path = object_path(namespace, "Pod", name)
    try:
        await client.done("POST", namespaced_path(namespace, "Pod"), copy, 409)
        # A webhook that fails open can miss the dry run, and still change the stored pod.
        stored = await client.get(path, Object)
        if not pod_copy.is_inert(stored):
            return _CHANGED
        binding = {
            "metadata": {"name": name, "uid": stored["metadata"]["uid"]},
            "target": {"kind": "Node", "name": node},
        }
        await client.done("POST", f"{path}/binding", binding, 409)  # A retry gets a conflict.
        return await _wait_for_containers(client, path, seconds, on_poll)
    except KubeRefused as error:
        if isinstance(error, Unreachable):
            raise
        if _QUOTA.search(error.failure.message):  # Another pod was created since the dry run.
            raise Unreachable(str(error)) from error
        return Unknown(single_line(str(error)))
    finally:
        with suppress(KubeRefused, Unreachable):  # The end of the run tries again.
            await client.done("DELETE", path, None, 404)


async def _wait_for_containers(
    client: KubeClient, path: str, seconds: float, on_poll: Callable[[], None]
) -> Verdict:
    began, failing_since = anyio.current_time(), None
    created: set[str] = set()
    while True:
        await anyio.sleep(POLL_SECONDS)
        on_poll()
        pod, now = await client.get(path, Object), anyio.current_time()
        status = pod["status"]
        containers = status.get("containerStatuses", ())
        created.update(c["name"] for c in containers if was_created(c))
        if len(created) == len(pod["spec"]["containers"]):
            return HOLDS
        errors = (_error(c) for c in containers if c["name"] not in created)
        error = next(filter(None, errors), "")
        if status.get("phase") == "Failed":
            if not status.get("reason"):
                return Violated(error or "the copy failed")
            # The kubelet rejected the pod. A lack of capacity may concern only the extra pod.
            why = single_line(f"{status['reason']}: {status.get('message', '')}")
            return Unknown(why) if why.startswith("OutOf") else Violated(why)
        is_late = now >= began + seconds
        if error:
            failing_since = failing_since or now
            if is_late or now >= failing_since + FAILURE_SECONDS:
                return Violated(error)
        elif is_late or now >= began + FAILURE_SECONDS:
            if error := await _sandbox_error(client, pod["metadata"]):
                return Violated(error)
            if is_late:
                return Unknown(f"the copy had no containers after {seconds:.0f} s")


def was_created(container: Object) -> bool:
    """Return whether a container's status shows no failure other than the missing command.

    containerd reports that failure when it starts the container, and CRI-O when it creates it. A
    runtime with an init process starts the container, which then exits.
    """
    state = container.get("state", {})
    if "running" in state or any(COMMAND in each.get("message", "") for each in state.values()):
        return True
    # A container of a rejected pod is also "terminated", but has no ID.
    has_exited = "terminated" in state and bool(container.get("containerID"))
    return has_exited and state["terminated"].get("reason") not in _START_FAILURES


def _error(container: Object) -> str:
    """Describe the error in the status of a container that was not created, or return ""."""
    for state in container.get("state", {}).values():
        if state.get("reason", "ContainerCreating") != "ContainerCreating":
            cause = f"{state['reason']}: {state.get('message', '')}"
            return single_line(f"container {container['name']}: {cause}")
    return ""


async def _sandbox_error(client: KubeClient, metadata: Object) -> str:
    """Return why the kubelet cannot mount a pod's volumes or create its sandbox, or "". Only events
    show that. The kubelet turns to the images after both have succeeded."""
    path = f"/api/v1/namespaces/{segment(metadata['namespace'])}/events"
    selector = {"fieldSelector": f"involvedObject.uid={metadata['uid']}"}
    events = await client.list_all(path, EventPart, selector)
    if any(event.reason in ("Pulling", "Pulled") for event in events):
        return ""
    errors = (f"{e.reason}: {e.message}" for e in events if e.reason.startswith("Failed"))
    return single_line(next(errors, ""))
