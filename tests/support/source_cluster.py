"""Creates etcd snapshots of small source clusters, and the inputs for rehearsing them.

A source cluster is a real control plane with simulated kubelets. It runs in the rehearsal's own
sandbox, as the program `python -m support.source_cluster`, which prints the snapshot.
"""

import asyncio
import functools
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from pawl.core.model.facts.flags import with_emulation
from pawl.core.model.version import Version
from pawl.core.rules.skew import can_emulate
from pawl.rehearsal.client import Client, list_objects, observe
from pawl.rehearsal.control_plane import SandboxControlPlane
from pawl.rehearsal.inputs import Component, ControlPlane, Hop, Inputs
from pawl.rehearsal.objects import API_SERVER, CONTROLLER_MANAGER, SCHEDULER, Json, is_ready
from pawl.rehearsal.processes import Processes, start_thread
from pawl.rehearsal.store import Store
from pawl.rehearsal.stubs import Kubelets
from pawl.rehearsal.worker import enter_sandbox

ETCD = "3.5.33"
SECRET_VALUE = "secret-value-5c1e"
Creation = tuple[str, Json]
"""The URL of a collection, and an object to create in it."""
_PKI = "/etc/kubernetes/pki"
FLAGS = {
    API_SERVER: f"""--advertise-address=198.18.0.10 --allow-privileged=true --secure-port=6443
        --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction
        --enable-bootstrap-token-auth=true --client-ca-file={_PKI}/ca.crt
        --audit-policy-file=/etc/audit.yaml --audit-log-path=/var/log/audit.log
        --audit-log-maxsize=100 --encryption-provider-config=/etc/encryption.yaml
        --admission-control-config-file=/etc/admission.yaml
        --etcd-cafile={_PKI}/etcd/ca.crt --etcd-certfile={_PKI}/apiserver-etcd-client.crt
        --etcd-keyfile={_PKI}/apiserver-etcd-client.key --etcd-servers=https://198.18.0.10:2379
        --kubelet-client-certificate={_PKI}/kubelet.crt --kubelet-client-key={_PKI}/kubelet.key
        --proxy-client-cert-file={_PKI}/proxy.crt --proxy-client-key-file={_PKI}/proxy.key
        --requestheader-allowed-names=front-proxy-client --requestheader-group-headers=X-Group
        --requestheader-client-ca-file={_PKI}/proxy-ca.crt --requestheader-username-headers=X-User
        --service-account-issuer=https://kubernetes.default.svc.cluster.local
        --service-account-key-file={_PKI}/sa.pub --service-account-signing-key-file={_PKI}/sa.key
        --service-cluster-ip-range=198.19.0.0/16
        --tls-cert-file={_PKI}/apiserver.crt --tls-private-key-file={_PKI}/apiserver.key""",
    CONTROLLER_MANAGER: f"""--kubeconfig=/etc/manager.conf --leader-elect=true
        --authentication-kubeconfig=/etc/manager.conf --authorization-kubeconfig=/etc/manager.conf
        --bind-address=127.0.0.1 --controllers=*,bootstrapsigner,tokencleaner
        --client-ca-file={_PKI}/ca.crt --root-ca-file={_PKI}/ca.crt
        --cluster-signing-cert-file={_PKI}/ca.crt --cluster-signing-key-file={_PKI}/ca.key
        --requestheader-client-ca-file={_PKI}/proxy-ca.crt --use-service-account-credentials=true
        --service-account-private-key-file={_PKI}/sa.key""",
    SCHEDULER: """--config=/etc/scheduler.yaml --leader-elect=true --bind-address=127.0.0.1
        --authentication-kubeconfig=/etc/scheduler.conf
        --authorization-kubeconfig=/etc/scheduler.conf""",
}
"""The flags of a kubeadm cluster with audit logging and encryption at rest."""
FILES = {
    "/etc/audit.yaml": b"apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: Metadata\n",
    "/etc/admission.yaml": b"apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\n"
    b"plugins:\n- {name: PodSecurity, path: /etc/pod-security.yaml}\n",
    "/etc/pod-security.yaml": b"apiVersion: pod-security.admission.config.k8s.io/v1\n"
    b"kind: PodSecurityConfiguration\ndefaults: {enforce: baseline}\n",
    "/etc/scheduler.yaml": b"apiVersion: kubescheduler.config.k8s.io/v1\n"
    b"kind: KubeSchedulerConfiguration\n"
    b"clientConnection: {kubeconfig: /etc/scheduler.conf, qps: 500, burst: 500}\n",
}


class Source(msgspec.Struct, frozen=True, kw_only=True):
    """A source cluster with `apps` Deployments of `replicas` pods, two StatefulSets of two pods,
    and one DaemonSet. The `extra` objects are created last."""

    version: str
    nodes: int = 2
    apps: int = 2
    replicas: int = 2
    extra: tuple[Creation, ...] = ()
    api_server_flags: tuple[str, ...] = ()

    @property
    def pods(self) -> int:
        return self.apps * self.replicas + 4 + self.nodes


@functools.cache
def cached(component: str, version: str) -> dict[str, str]:
    """Return the paths of a cached release's binaries by name, or raise `LookupError`."""
    from lab.artifacts import lab_store

    async def fetch() -> dict[str, str]:
        resolver = lab_store().resolver
        if Version.parse(version) not in await resolver.local_versions(component):
            raise LookupError(f"{component} {version} is not cached; see `tools/artifacts`")
        return {f.name: str(f.path) for f in (await resolver.fetch(component, version)).files}

    return asyncio.run(fetch())


def control_plane(version: str, api_server_flags: Sequence[str] = ()) -> ControlPlane:
    """Return the components of a release, with the flags and files of the source cluster."""

    def component(name: str, *more: str) -> Component:
        flags = (*FLAGS[name].split(), *more)
        return Component(
            version=version, binary=cached(name, version)[name], flags=flags, files=FILES
        )

    return ControlPlane(
        api_server=component(API_SERVER, *api_server_flags),
        controller_manager=component(CONTROLLER_MANAGER),
        scheduler=component(SCHEDULER),
    )


def inputs_for(snapshot: Path, current: str, *targets: str) -> Inputs:
    """Return the inputs for upgrading through `targets`, with emulation where a plan uses it."""
    hops = []
    for old, new in zip((current, *targets), targets, strict=False):
        target, minor = control_plane(new), Version.parse(old).minor_line
        emulated = str(minor) if can_emulate(Version.parse(new), minor) else ""
        first = replace(target.api_server, flags=with_emulation(target.api_server.flags, emulated))
        hops.append(Hop(first_api_server=first, target=target))
    etcd = cached("etcd", ETCD)
    return Inputs(
        snapshot=str(snapshot),
        etcd=etcd["etcd"],
        etcdutl=etcd["etcdutl"],
        current=control_plane(current),
        hops=tuple(hops),
    )


def python_environment() -> dict[str, str]:
    """Return an environment in which a new Python process finds the same modules as this one."""
    return os.environ | {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))}


def descendants(pid: int) -> list[int]:
    """Return the IDs of all processes below a process."""
    children: list[int] = []
    with suppress(OSError):
        for file in Path(f"/proc/{pid}/task").glob("*/children"):
            children += map(int, file.read_text().split())
    return [each for child in children for each in (child, *descendants(child))]


def save_snapshot(source: Source, path: Path) -> Path:
    """Run the source cluster until its pods are ready, and save its snapshot to `path`."""
    request = (source, control_plane(source.version, source.api_server_flags), cached("etcd", ETCD))
    with path.open("wb") as file:
        subprocess.run(
            [sys.executable, "-m", "support.source_cluster"],
            input=msgspec.json.encode(request),
            stdout=file,
            env=python_environment(),
            check=True,
            timeout=1800,
        )
    return path


def named(name: str, **fields: Any) -> Json:
    """Return an object with a name and top-level fields."""
    return {"metadata": {"name": name}, **fields}


def webhook(name: str, group: str) -> Creation:
    """Return a required validating webhook for a whole API group, whose Service does not exist."""
    rule = {"apiGroups": [group], "apiVersions": ["*"], "resources": ["*"]}
    hook = {
        "name": f"{name}.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Fail",
        "clientConfig": {"service": {"namespace": "shop", "name": "missing"}},
        "rules": [rule | {"operations": ["CREATE", "UPDATE"]}],
    }
    url = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
    return url, named(name, webhooks=[hook])


def extensions() -> tuple[Creation, ...]:
    """Return objects that would disturb a control plane whose extensions cannot be reached."""
    service = {"namespace": "shop", "name": "missing"}
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    conversion = {"conversionReviewVersions": ["v1"], "clientConfig": {"service": service}}
    definition = {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"plural": "widgets", "kind": "Widget"},
        "conversion": {"strategy": "Webhook", "webhook": conversion},
        "versions": [
            {"name": name, "served": True, "storage": name != "v1", "schema": schema}
            for name in ("v1beta1", "v1")
        ],
    }
    api: Json = {"group": "metrics.example.com", "version": "v1", "service": service}
    api |= {"groupPriorityMinimum": 100, "versionPriority": 100}
    job = {"template": {"spec": {"restartPolicy": "Never", "containers": [_CONTAINER]}}}
    cron = {"schedule": "* * * * *", "jobTemplate": {"spec": job}}
    rule = {"apiGroups": ["*"], "apiVersions": ["v1"], "resources": ["deployments", "namespaces"]}
    policy = {
        "matchConstraints": {"resourceRules": [rule | {"operations": ["CREATE"]}]},
        "validations": [{"expression": "!object.metadata.name.matches('^(canary|pawl)')"}],
    }
    binding = {"policyName": "names", "validationActions": ["Deny"]}
    admission = "/apis/admissionregistration.k8s.io/v1/validatingadmission"
    definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    widget = named("first", apiVersion="example.com/v1beta1", kind="Widget")
    return (
        (definitions, named("widgets.example.com", spec=definition)),
        ("/apis/example.com/v1beta1/widgets", widget),
        ("/apis/batch/v1/namespaces/shop/cronjobs", named("every-minute", spec=cron)),
        (f"{admission}policies", named("names", spec=policy)),
        (f"{admission}policybindings", named("names", spec=binding)),
        ("/apis/apiregistration.k8s.io/v1/apiservices", named("v1.metrics.example.com", spec=api)),
        webhook("apps", "apps"),
    )


_CONTAINER = {"name": "app", "image": "registry.invalid/app:1"}


def _workloads(source: Source) -> Iterator[Creation]:
    def workload(resource: str, name: str, **spec: Any) -> Creation:
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [_CONTAINER]}}
        spec |= {"selector": {"matchLabels": {"app": name}}, "template": template}
        return f"/apis/apps/v1/namespaces/shop/{resource}", named(name, spec=spec)

    services = "/api/v1/namespaces/shop/services"
    for name in (f"web{number}" for number in range(source.apps)):
        yield workload("deployments", name, replicas=source.replicas)
        yield services, named(name, spec={"selector": {"app": name}, "ports": [{"port": 80}]})
    for name in ("db0", "db1"):
        yield workload("statefulsets", name, replicas=2, serviceName=name)
        yield services, named(name, spec={"selector": {"app": name}, "clusterIP": "None"})
    yield workload("daemonsets", "agent")


def _populate(
    source: Source, components: ControlPlane, binaries: dict[str, str], etcd: str
) -> None:
    processes = Processes()
    Store(processes, "/registry").start(etcd)
    plane = SandboxControlPlane(processes, binaries)
    api: Client = plane.api

    def create(url: str, body: Json) -> Json:
        created: list[Json] = []

        def try_create() -> bool:  # A new custom resource is not served at once.
            response = api.send("POST", url, body)
            assert response.status in (201, 404), response
            created.append(response.body)
            return response.is_success

        processes.wait_for(API_SERVER, f"serve {url}", try_create)
        return created[-1]

    plane.start(API_SERVER, components.api_server)
    plane.wait_until_ready()
    capacity = {"cpu": "16", "memory": "64Gi", "pods": "110"}
    status = {"allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
    for number in range(source.nodes):
        create("/api/v1/nodes", named(f"node{number}", status=status))
    start_thread(Kubelets(observe(api)).run, api)
    plane.start(CONTROLLER_MANAGER, components.controller_manager)
    plane.start(SCHEDULER, components.scheduler)
    create("/api/v1/namespaces", named("shop"))
    data = {"password": SECRET_VALUE}
    secret = create("/api/v1/namespaces/shop/secrets", named("login", stringData=data))
    owner = {"apiVersion": "v1", "kind": "Secret", "name": "login"}
    owned = {"name": "owned", "ownerReferences": [owner | {"uid": secret["metadata"]["uid"]}]}
    create("/api/v1/namespaces/shop/configmaps", {"metadata": owned})
    for creation in _workloads(source):
        create(*creation)
    plane.settle(ignored=())
    processes.wait_for(
        SCHEDULER,
        "start all pods",
        lambda: sum(map(is_ready, list_objects(api, "/api/v1/pods")[1])) == source.pods,
    )
    for creation in source.extra:
        create(*creation)


def _main() -> None:
    request = tuple[Source, ControlPlane, dict[str, str]]
    source, components, etcd = msgspec.json.decode(sys.stdin.buffer.read(), type=request)
    paths = [*etcd.values(), *(each.binary for each in components.by_name().values())]
    binaries = enter_sandbox(paths)
    _populate(source, components, binaries, binaries[etcd["etcd"]])
    command = [binaries[etcd["etcdctl"]], "snapshot", "save", "saved.db"]
    subprocess.run(command, capture_output=True, check=True)
    sys.stdout.buffer.write(Path("saved.db").read_bytes())
    sys.stdout.buffer.flush()
    os._exit(0)


if __name__ == "__main__":
    _main()
