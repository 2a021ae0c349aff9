"""Tests the copy of a last Ready pod with a real kube-apiserver and a scripted kubelet."""

from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import anyio
import pytest
import yaml

from pawl.core.adapters.kube import ApiKube, KubeClient
from pawl.core.adapters.kube.pod_copy import COMMAND, copies, is_inert
from pawl.core.engine.concurrent import with_background_task
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.facts.markers import IMAGE_CHECK
from pawl.core.ports.kube import PodCheck
from support.kube_apiserver import Api, api_server

pytestmark = pytest.mark.anyio

Object = dict[str, Any]
NAMESPACES = "/api/v1/namespaces"
NO_COMMAND = f'runc create failed: exec: "{COMMAND}": stat {COMMAND}: no such file or directory'
CREATED = {"terminated": {"exitCode": 128, "reason": "StartError", "message": NO_COMMAND}}
POD = """
metadata:
  name: db
  labels: {app: db}
  finalizers: [example.com/backup]
  annotations: {cni.projectcalico.org/ipAddrs: '["10.0.0.9"]'}
  ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: u, controller: true}]
spec:
  nodeName: old
  hostNetwork: true
  hostname: db-0
  priorityClassName: system-cluster-critical
  imagePullSecrets: [{name: login}]
  hostAliases: [{ip: 10.0.0.1, hostnames: [ldap]}]
  dnsConfig: {searches: [example.com]}
  securityContext: {runAsUser: 999, fsGroup: 999}
  tolerations: [{key: dedicated, operator: Exists}]
  resourceClaims: [{name: gpu, resourceClaimName: gpu}]
  topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: data}}
  - {name: raw, persistentVolumeClaim: {claimName: raw}}
  - {name: share, nfs: {server: nas, path: /db}}
  - {name: vault, csi: {driver: secrets-store.csi.k8s.io}}
  - {name: logs, hostPath: {path: /var/log/db, type: DirectoryOrCreate}}
  - {name: pages, emptyDir: {medium: HugePages}}
  - {name: socket, hostPath: {path: /run/agent, type: Directory}}
  - {name: tls, secret: {secretName: tls}}
  - {name: rendered, emptyDir: {}}
  initContainers:
  - {name: migrate, image: "migrate:1", command: [migrate]}
  - {name: proxy, image: "proxy:1", restartPolicy: Always, startupProbe: {tcpSocket: {port: 1}}}
  containers:
  - name: db
    image: db:1
    args: [--password=$(CACHE_PASSWORD)]
    workingDir: /data
    ports: [{containerPort: 5432}]
    securityContext: {privileged: true}
    lifecycle: {postStart: {exec: {command: [register]}}}
    livenessProbe: {httpGet: {host: db.example.com, port: 80}}
    resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
    resources:
      requests: {cpu: "2", memory: 1Gi}
      limits: {cpu: "2", memory: 1Gi, nvidia.com/gpu: "1", hugepages-2Mi: 2Mi}
    envFrom: [{configMapRef: {name: settings}}]
    env:
    - {name: CACHE_PASSWORD, valueFrom: {secretKeyRef: {name: cache, key: password}}}
    - {name: APP, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}
    volumeDevices: [{name: raw, devicePath: /dev/db}]
    volumeMounts:
    - {name: data, mountPath: /data}
    - {name: share, mountPath: /share}
    - {name: vault, mountPath: /vault}
    - {name: logs, mountPath: /logs}
    - {name: pages, mountPath: /pages}
    - {name: socket, mountPath: /agent, mountPropagation: Bidirectional}
    - {name: socket, mountPath: /own, subPathExpr: $(APP)}
    - {name: tls, mountPath: /tls}
    - {name: rendered, mountPath: /etc/db.conf, subPath: db.conf}
"""


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


@pytest.fixture
async def client(api: Api) -> AsyncIterator[KubeClient]:
    client = KubeClient(api.kubeconfig, api.url, 30.0)
    yield client
    await client.aclose()


async def create(client: KubeClient, path: str, name: str, **fields: Any) -> None:
    await client.done("POST", path, {"metadata": {"name": name}, **fields}, 409)


async def create_pod(client: KubeClient, namespace: str) -> Object:
    """Create the pod "db" in a new namespace, unless it exists, and return it."""
    await create(client, NAMESPACES, namespace)
    path = f"{NAMESPACES}/{namespace}/pods"
    with anyio.fail_after(60):  # A new API server creates its priority classes in the background.
        while not await client.find(f"{path}/db", Object):
            await client.done("POST", path, yaml.safe_load(POD), 403)
    return await client.get(f"{path}/db", Object)


async def set_quota(client: KubeClient, namespace: str, hard: Object, used: Object) -> None:
    quotas = f"{NAMESPACES}/{namespace}/resourcequotas"
    await create(client, quotas, "quota", spec={"hard": hard})
    status = {"status": {"hard": hard, "used": used}}
    await client.done("PATCH", f"{quotas}/quota/status", status, patch=True)


def in_state(state: Object) -> Callable[[Object], Object]:
    """Return a kubelet that reports this state for every container."""
    ids = {} if "waiting" in state else {"containerID": "containerd://1"}
    return lambda pod: {
        "containerStatuses": [
            {"name": c["name"], "state": state, **ids} for c in pod["spec"]["containers"]
        ]
    }


async def check(
    client: KubeClient, namespace: str, status_of: Callable[[Object], Object], event: str = ""
) -> tuple[PodCheck, Object]:
    """Check the pod with a kubelet that reports a status and an event. Return the copy too."""
    seen: Object = {}

    async def list_copies(fields: str = "") -> list[Object]:
        selectors = {"labelSelector": IMAGE_CHECK, "fieldSelector": fields}
        return await client.list_all("/api/v1/pods", Object, selectors)

    reported = anyio.Event()

    async def kubelet() -> None:
        while not (pods := await list_copies("spec.nodeName=new")):
            await anyio.sleep(0.05)
        seen.update(pods[0])
        metadata = {key: seen["metadata"][key] for key in ("namespace", "name", "uid")}
        path = NAMESPACES + "/{namespace}".format(**metadata)
        if event:
            fields = {"involvedObject": metadata, "reason": event, "message": "no Secret tls"}
            await create(client, f"{path}/events", metadata["name"], **fields)
        status = {"status": status_of(seen)}
        await client.done("PATCH", f"{path}/pods/{metadata['name']}/status", status, patch=True)
        reported.set()

    class Scheduled(KubeClient):
        """Delays the polls of the copy until the kubelet has reported."""

        async def get(self, path: str, *arguments: Any, **options: Any) -> Any:
            if "/pods/pawl-" in path and await list_copies("spec.nodeName=new"):
                await reported.wait()
            return await super().get(path, *arguments, **options)

    own = Scheduled(client.login, client.addresses[0], 30.0)
    result = await with_background_task(
        kubelet, lambda: ApiKube(own).check_pod(f"{namespace}/db", "new", 0.0, lambda: None)
    )
    await own.aclose()
    assert await list_copies() == []
    return result, seen


async def test_copy_differs_from_the_original_only_in_unsafe_fields(client: KubeClient) -> None:
    original = (await create_pod(client, "shop"))["spec"]
    result, pod = await check(client, "shop", in_state(CREATED))
    assert result == PodCheck(HOLDS)

    def changed(old: Object, new: Object) -> set[str]:
        return {key for key in old | new if old.get(key) != new.get(key)}

    spec = pod["spec"]
    assert changed(original, spec) - {"resourceClaims"} == {
        "activeDeadlineSeconds", "affinity", "containers", "initContainers", "nodeName", "priority",
        "priorityClassName", "restartPolicy", "schedulerName", "terminationGracePeriodSeconds",
        "topologySpreadConstraints", "volumes",
    }  # fmt: skip
    assert [c["command"] for c in spec["containers"]] == [[COMMAND]] * 3
    assert [volume["name"] for volume in spec["volumes"]] == ["socket", "tls", "rendered"]
    database = spec["containers"][-1]
    assert changed(original["containers"][0], database) == {
        "command", "env", "lifecycle", "livenessProbe", "ports", "resizePolicy", "resources",
        "volumeDevices", "volumeMounts",
    }  # fmt: skip
    assert database["env"] == [original["containers"][0]["env"][0], {"name": "APP", "value": "db"}]
    assert database["livenessProbe"]["exec"] == {"command": [COMMAND]}
    assert database["resources"] == {
        "requests": {"cpu": "0", "memory": "0"},
        "limits": {"cpu": "2", "memory": "1Gi"},
    }
    assert database["volumeMounts"] == [
        {"name": "socket", "mountPath": "/agent"},
        {"name": "tls", "mountPath": "/tls"},
    ]
    assert not {"ownerReferences", "finalizers"} & pod["metadata"].keys()
    assert "app" not in pod["metadata"]["labels"]
    assert list(pod["metadata"]["annotations"]) == ["linkerd.io/inject"]


@pytest.mark.parametrize(
    ("state", "reason", "message", "passes"),
    [
        ("waiting", "CreateContainerError", NO_COMMAND, True),  # CRI-O
        ("terminated", "ContainerCannotRun", NO_COMMAND, True),  # Docker
        ("terminated", "Error", "", True),  # Docker with an init process
        ("waiting", "CreateContainerError", "string field contains invalid UTF-8", False),
        ("waiting", "CreateContainerConfigError", 'secret "cache" not found', False),
        ("waiting", "ErrImagePull", "db:1 was not found", False),
        ("waiting", "FutureError", "an error of a later release", False),
        ("terminated", "StartError", "unable to apply apparmor profile", False),
    ],
)
async def test_only_the_missing_command_is_an_acceptable_error(
    client: KubeClient, state: str, reason: str, message: str, passes: bool
) -> None:
    await create_pod(client, "shop")
    result, _ = await check(
        client, "shop", in_state({state: {"reason": reason, "message": message}})
    )
    assert result.verdict == (
        HOLDS if passes else Violated(f"container migrate: {reason}: {message}")
    )


async def test_failed_mount_and_rejection_by_the_kubelet_are_reported(client: KubeClient) -> None:
    await create_pod(client, "shop")
    creating = in_state({"waiting": {"reason": "ContainerCreating"}})
    result, _ = await check(client, "shop", creating, "FailedMount")
    assert result.verdict == Violated("FailedMount: no Secret tls")
    result, _ = await check(client, "shop", creating, "Pulling")
    assert result.verdict == Unknown("the copy had no containers after 0 s")
    rejected = {"phase": "Failed", "reason": "SysctlForbidden", "message": "not allowed"}
    result, _ = await check(client, "shop", lambda _: rejected)
    assert result.verdict == Violated("SysctlForbidden: not allowed")


async def test_copy_fits_into_a_quota_of_limits(client: KubeClient) -> None:
    await create_pod(client, "limited")
    await set_quota(client, "limited", {"limits.memory": "1500Mi"}, {"limits.memory": "1Gi"})
    result, pod = await check(client, "limited", in_state(CREATED))
    assert (result, pod["metadata"]["namespace"]) == (PodCheck(HOLDS), "limited")


async def test_full_quota_moves_the_copy_to_kube_system_without_secrets(client: KubeClient) -> None:
    await create_pod(client, "full")
    await set_quota(client, "full", {"pods": "1"}, {"pods": "1"})
    result, pod = await check(client, "full", in_state(CREATED))
    assert (result.verdict, pod["metadata"]["namespace"]) == (HOLDS, "kube-system")
    assert "exceeded quota" in result.denial
    for name in ("login", "tls", "cache", "settings"):
        assert f"'{name}'" not in str(pod["spec"])
    result, _ = await check(client, "full", in_state({"waiting": {"reason": "ErrImagePull"}}))
    assert isinstance(result.verdict, Unknown)  # The pull secret is missing there.


@pytest.mark.parametrize("cause", ["exceeded quota", "violates PodSecurity"])
async def test_pod_whose_replacement_would_be_rejected_fails(
    client: KubeClient, cause: str
) -> None:
    namespace = cause.split()[0]
    await create_pod(client, namespace)
    if "quota" in cause:
        await set_quota(client, namespace, {"pods": "1"}, {"pods": "2"})
    else:
        labels = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}
        await client.done("PATCH", f"{NAMESPACES}/{namespace}", labels, patch=True)
    verdict: Verdict = HOLDS
    with anyio.fail_after(60):  # Admission plugins read from a cache.
        while not isinstance(verdict, Unknown):
            verdict = (await check(client, namespace, in_state(CREATED)))[0].verdict
    assert "rejects a new pod like it" in verdict.reason
    assert cause in verdict.reason


@pytest.mark.parametrize(
    ("field", "injected"),
    [
        ("containers", {"name": "agent", "image": "agent:1"}),
        ("initContainers", {"name": "agent", "image": "agent:1"}),
        ("schedulingGates", {"name": "example.com/queue"}),
        ("volumes", {"name": "cache", "persistentVolumeClaim": {"claimName": "cache"}}),
    ],
)
async def test_copy_that_a_webhook_has_extended_is_not_inert(
    client: KubeClient, field: str, injected: Object
) -> None:
    copy = next(copies(await create_pod(client, "shop"), 60))
    assert is_inert(copy)
    copy["spec"].setdefault(field, []).append(injected)
    assert not is_inert(copy)


@pytest.mark.parametrize(
    "change",
    [
        {"initContainers": [{"name": "agent", "image": "agent:1"}]},
        {"containers": [{"name": "agent", "image": "agent:1"}]},
        {"schedulerName": "default-scheduler"},
    ],
)
async def test_copy_that_differs_from_its_dry_run_is_never_bound(
    client: KubeClient, change: Object
) -> None:
    await create_pod(client, "shop")
    posted: list[str] = []

    class Injecting(KubeClient):
        """Changes the stored pods, like a webhook that misses the dry runs."""

        async def done(self, method: str, path: str, body: Any, *codes: Any, **options: Any) -> Any:
            if method == "POST":
                posted.append(path.rpartition("/")[2])
                body = body | {"spec": body.get("spec", {}) | change}
            return await super().done(method, path, body, *codes, **options)

    own = Injecting(client.login, client.addresses[0], 30.0)
    result = await ApiKube(own).check_pod("shop/db", "new", 0.0, lambda: None)
    await own.aclose()
    assert "admission control adds" in str(result.verdict)
    assert set(posted) == {"pods"}
    assert await client.list_all("/api/v1/pods", Object, {"labelSelector": IMAGE_CHECK}) == []
