"""The state of a static pod, as its host's container runtime or its mirror pod reports it."""

import base64
import json
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from pawl.core.adapters.hosts.runtimes.pods import RuntimeState, facts_of
from pawl.core.adapters.kube.mirror_pods import static_pods_on
from pawl.core.model.facts.cluster import Installed
from pawl.simulator.virtual import run_virtual

IMAGE, PLACED = "registry.k8s.io/etcd:3.6.4-0", 100
MANIFEST = f"""\
kind: Pod
spec:
  containers:
  - name: etcd
    image: {IMAGE}
    command:
    - etcd
    - --name=cp-1
"""


def encoded(**document: object) -> str:
    return base64.b64encode(json.dumps(document).encode()).decode()


def container(
    state: str, at: int, attempt: int = 0, pod: str = "etcd-cp-1", name: str = "etcd"
) -> object:
    return {
        "metadata": {"attempt": attempt},
        "state": f"CONTAINER_{state}",
        "createdAt": str(at * 10**9),
        "imageRef": "sha256:1",
        "labels": {"io.kubernetes.pod.name": pod, "io.kubernetes.container.name": name},
    }


def observed(runtime: RuntimeState, *, is_placed: bool = True) -> Installed:
    placed = {"etcd": float(PLACED)} if is_placed else {}
    return Installed(component="etcd", **facts_of("etcd", "cp-1", MANIFEST, placed, runtime))


def runtime_with(*containers: object) -> RuntimeState:
    images = [{"id": "sha256:1", "repoTags": ["registry.k8s.io/etcd:3.5.21-0"]}]
    return RuntimeState(encoded(containers=containers), encoded(images=images))


@pytest.mark.parametrize(
    ("containers", "state", "since", "restarts"),
    [
        ([], "starting", PLACED, 0),
        ([container("RUNNING", 110)], "up", 110, 0),
        ([container("RUNNING", 110, 5)], "up", 110, 0),
        ([container("RUNNING", 110, pod="etcd-cp-2")], "starting", PLACED, 0),
        ([container("RUNNING", 110, name="sidecar")], "starting", PLACED, 0),
        ([container("RUNNING", 110), container("RUNNING", 120, 1)], "up", 120, 1),
        ([container("EXITED", 110, 2), container("RUNNING", 120, 3)], "up", 120, 3),
        ([container("EXITED", PLACED, 3)], "starting", PLACED, 3),
        ([container("EXITED", 90, 3)], "starting", PLACED, 0),
        ([container("EXITED", 90, 3), container("RUNNING", 110, 4)], "up", 110, 0),
        ([container("EXITED", 90, 3), container("RUNNING", 110, 0)], "up", 110, 0),
        (
            [container("EXITED", at, n) for at, n in ((80, 2), (90, 3), (110, 5), (120, 6))],
            "starting",
            PLACED,
            2,
        ),
    ],
)
def test_only_crashes_since_the_manifest_was_installed_count(
    containers: list[object], state: str, since: int, restarts: int
) -> None:
    found = observed(runtime_with(*containers))
    assert (found.state, found.since, found.restarts, found.pod) == (state, since, restarts, True)
    assert found.selected_version == "3.6.4"
    assert found.running_version == ("3.5.21" if state == "up" else "")


def test_pod_without_a_manifest_is_down_once_its_container_has_exited() -> None:
    assert observed(runtime_with(container("RUNNING", 110)), is_placed=False).state == "stopping"
    assert observed(runtime_with(container("EXITED", 110)), is_placed=False).state == "down"


def test_manifest_is_the_only_evidence_without_a_client_for_the_runtime() -> None:
    runtime = RuntimeState("", "", queried=False)
    placed, removed = observed(runtime), observed(runtime, is_placed=False)
    assert (placed.state, placed.running_version) == ("up", "3.6.4")
    assert (removed.state, removed.running_version) == ("down", "")


def test_truncated_container_list_does_not_show_that_pods_are_down() -> None:
    with pytest.raises(msgspec.DecodeError):
        RuntimeState(base64.b64encode(b'{"containers": [{"sta').decode(), "")


def test_invalid_creation_time_is_unknown() -> None:
    running: Any = container("RUNNING", 110)
    assert observed(runtime_with(running | {"createdAt": "yesterday"})).since == 0


def mirror_pod(*containers: dict[str, object], is_mirror: bool = True, **status: object) -> object:
    return {
        "metadata": {
            "name": "pod",
            "annotations": {"kubernetes.io/config.mirror": "1"} if is_mirror else {},
        },
        "spec": {"nodeName": "cp-1", "containers": containers or None},
        "status": status,
    }


def from_mirror_pods(*pods: object) -> tuple[Installed, ...]:
    async def pages(path: str, kind: type, query: object) -> AsyncIterator[list[object]]:
        yield [msgspec.convert(json.loads(json.dumps(pod)), kind) for pod in pods]

    client: Any = SimpleNamespace(pages=pages)
    return run_virtual(static_pods_on(client, "cp-1"))


ETCD: dict[str, object] = {"name": "etcd", "image": IMAGE, "command": ["etcd", "--name=cp-1"]}


@pytest.mark.parametrize(("is_ready", "state"), [(True, "up"), (False, "starting")])
def test_mirror_pod_reports_the_status_of_the_components_own_container(
    is_ready: bool, state: str
) -> None:
    statuses = [
        {"name": "sidecar", "ready": not is_ready, "restartCount": 9},
        {"name": "etcd", "ready": is_ready, "restartCount": 2, "imageID": "sha256:1"},
    ]
    (found,) = from_mirror_pods(mirror_pod(ETCD, containerStatuses=statuses))
    assert (found.state, found.restarts, found.running_version) == (state, 2, "3.6.4")
    assert (found.pod, found.image_id, found.has_unknown_flags) == (True, "sha256:1", False)
    assert found.flags == ("--name=cp-1",)


def test_only_a_mirror_pod_of_a_component_is_evidence() -> None:
    proxy: dict[str, object] = {"name": "proxy", "image": IMAGE, "command": ["haproxy"]}
    assert (
        from_mirror_pods(mirror_pod(ETCD, is_mirror=False), mirror_pod(proxy), mirror_pod()) == ()
    )


def test_container_is_recognized_by_its_name_before_its_command() -> None:
    other = ETCD | {"name": "backup", "image": "registry.k8s.io/etcd:3.5.21-0"}
    renamed = ETCD | {"command": ["/start.sh"]}
    for containers, version in (
        ([other], "3.5.21"),
        ([other, renamed], "3.6.4"),
        ([renamed, other], "3.6.4"),
    ):
        (found,) = from_mirror_pods(mirror_pod(*containers))
        assert found.running_version == version


@pytest.mark.parametrize(
    ("command", "flags"),
    [
        (["etcd", "--name=$(NAME)", "--debug=true"], ("--debug=true",)),
        (["sh", "-c", "exec etcd --name=a $MORE"], ("--name=a",)),
    ],
)
def test_flags_that_depend_on_a_variable_are_unknown(
    command: list[str], flags: tuple[str, ...]
) -> None:
    (found,) = from_mirror_pods(mirror_pod(ETCD | {"command": command}))
    assert (found.flags, found.has_unknown_flags) == (flags, True)


def test_image_that_is_pinned_by_its_digest_needs_no_image_id() -> None:
    pinned = ETCD | {"image": f"{IMAGE}@sha256:{'0' * 64}"}
    statuses = [{"name": "etcd", "imageID": "sha256:1"}]
    assert from_mirror_pods(mirror_pod(pinned, containerStatuses=statuses))[0].image_id == ""


def test_last_crash_is_reported_only_if_it_followed_the_manifest() -> None:
    found = observed(runtime_with(container("EXITED", PLACED), container("RUNNING", 120, 1)))
    assert (found.crashed_version, found.crashed_start) == ("3.5.21", PLACED)
    found = observed(runtime_with(container("EXITED", PLACED - 1), container("RUNNING", 120, 1)))
    assert (found.crashed_version, found.crashed_start) == ("", 0)
