"""Planning finds and locates what 1.37 breaks in a real cluster, and a clean cluster passes."""

import base64
import json
import shlex
import ssl
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx2
import pytest
import yaml

from lab.cluster import Lab
from pawl.core.model.findings import Code, Trait
from support.lab.machines import LabMaker
from support.lab.pawl_process import RECOVERY_TIMEOUT_SECONDS, Pawl

TO = ("--to", "1.37.0", "--etcd", "3.6.14")
CIDRS = "/apis/networking.k8s.io/v1beta1/servicecidrs"
WORKLOADS = "/apis/scheduling.k8s.io/v1alpha2/namespaces/default/workloads"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
HOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
OLD = {
    "apiVersion": "networking.k8s.io/v1beta1",
    "kind": "ServiceCIDR",
    "metadata": {"name": "extra"},
    "spec": {"cidrs": ["198.18.250.0/24"]},
}
GANG = {
    "apiVersion": "scheduling.k8s.io/v1alpha2",
    "kind": "Workload",
    "metadata": {"name": "gang"},
    "spec": {
        "podGroupTemplates": [{"name": "workers", "schedulingPolicy": {"gang": {"minCount": 2}}}]
    },
}
HOOK = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingWebhookConfiguration",
    "metadata": {"name": "gate"},
    "webhooks": [
        {
            "name": "gate.example.com",
            "failurePolicy": "Fail",
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": {"namespace": "pawl-lab", "name": "gate", "port": 443}},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "pawl-lab"}},
            "rules": [
                {
                    "apiGroups": [""],
                    "apiVersions": ["v1"],
                    "resources": ["pods"],
                    "operations": ["CREATE"],
                }
            ],
        }
    ],
}


def addon(version: str) -> dict[str, Any]:
    """Return an external-dns Deployment without replicas, which is enough for the inventory."""
    labels = {"app": "external-dns"}
    image = f"registry.k8s.io/external-dns/external-dns:v{version}"
    return {
        "metadata": {"name": "external-dns"},
        "spec": {
            "replicas": 0,
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"containers": [{"name": "external-dns", "image": image}]},
            },
        },
    }


@pytest.fixture(scope="module")
def lab(lab_maker: LabMaker) -> Lab:
    return lab_maker("findings")


@pytest.fixture(scope="module")
def pawl(lab: Lab) -> Pawl:
    return Pawl(lab)


@pytest.fixture(scope="module")
def api(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[httpx2.Client]:
    config = yaml.safe_load(Path(lab.dir.path, "admin.kubeconfig").read_text())
    cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    pair = tmp_path_factory.mktemp("admin") / "admin.pem"
    pair.touch(mode=0o600)
    pair.write_bytes(
        base64.b64decode(user["client-certificate-data"])
        + base64.b64decode(user["client-key-data"])
    )
    authority = base64.b64decode(cluster["certificate-authority-data"]).decode()
    context = ssl.create_default_context(cadata=authority)
    context.load_cert_chain(str(pair))
    with httpx2.Client(base_url=cluster["server"], verify=context, timeout=30) as client:
        yield client


def send(api: httpx2.Client, method: str, path: str, **more: Any) -> httpx2.Response:
    """Send a request, and retry while no API server responds.

    409 for a POST and 404 for a DELETE count as success, because an earlier response may be lost.
    """
    end = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    done = {"POST": (409,), "DELETE": (404,)}.get(method, ())
    while True:
        error_text = ""
        try:
            response = api.request(method, path, **more)
            if response.is_success or response.status_code in done:
                return response
            error_text = response.text
            assert response.status_code >= 429, error_text
        except httpx2.HTTPError as error:
            error_text = str(error)
        assert time.monotonic() < end, f"{method} {path}: {error_text}"
        time.sleep(0.5)


def run_on(lab: Lab, machine: str, command: str) -> None:
    argv = ["ssh", "-i", str(lab.dir.ssh / "id_ed25519"), "-o", "BatchMode=yes"]
    argv += ["-o", f"UserKnownHostsFile={lab.dir.ssh / 'known_hosts'}", "-o", "LogLevel=ERROR"]
    argv += ["-o", "StrictHostKeyChecking=yes", f"root@{lab.machine(machine).address()}", "--"]
    argv += [f"sh -c {shlex.quote(command)}"]
    end = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    while (code := subprocess.run(argv, check=False).returncode) == 255 and time.monotonic() < end:
        time.sleep(1)  # The SSH connection failed.
    assert code == 0, command


def with_flag(lab: Lab, machine: str, component: str, flag: str) -> None:
    """Append a flag to the component's flags file, as an operator would."""
    file = f"/etc/kubernetes/{component}.env"
    run_on(lab, machine, f"cp -n {file} {file}.before; sed -i 's|^FLAGS=.*|& {flag}|' {file}")


def without_flags(lab: Lab, machine: str, component: str) -> None:
    file = f"/etc/kubernetes/{component}.env"
    run_on(lab, machine, f"mv {file}.before {file}; systemctl restart {component}")


def refused(pawl: Pawl) -> list[str]:
    """Return the reasons why the plan is refused although the cluster is healthy."""
    result = pawl.when_healthy("plan", *TO, "-o", "json")
    assert result.returncode == 2, result.stdout + result.stderr
    reasons = list(json.loads(result.stdout)["refused"])
    assert [r for r in reasons if r.startswith(tuple(Code.having(Trait.UNREAD)))] == []
    return reasons


def wait_for_plan(pawl: Pawl) -> dict[str, Any]:
    """Return the plan once the restarted components, nodes and workloads are healthy again."""
    result = pawl.when_healthy("plan", *TO, "-o", "json")
    assert result.returncode == 0, result.stdout + result.stderr
    return dict(json.loads(result.stdout))


def test_clean_cluster_has_no_blockers(lab: Lab, pawl: Pawl) -> None:
    plan = wait_for_plan(pawl)
    assert {f["severity"] for f in plan["findings"]} <= {"warning", "info"}
    codes = {f["code"] for f in plan["findings"] if f["code"][:6] in ("PAWL-S", "PAWL-K")}
    assert codes <= {"PAWL-K011"}  # The lab's release is not the latest patch release.
    # The test host may have an old containerd and cgroup v1.
    in_use = {f["code"] for f in plan["findings"] if f["code"].startswith("PAWL-U")}
    assert in_use <= {"PAWL-U008", "PAWL-U009"}
    assert {j["verdict"] for j in plan["notes"]} == {"does not apply"}
    assert len(plan["notes"]) == 4
    assert [a.split()[0] for a in plan["validated_by"]] == [
        "kube-apiserver",
        "kube-controller-manager",
        "kube-proxy",
        "kube-scheduler",
        "kubelet",
    ]
    # The pod network check needs CoreDNS, which a lab with systemd units does not run.
    assert plan["skipped_checks"] == [
        {"name": "pod network", "why": "kube-system has no DNS Service with a Ready CoreDNS pod"}
    ]


def test_breaking_changes_are_found_before_the_first_step(
    lab: Lab, pawl: Pawl, api: httpx2.Client, tmp_path: Path
) -> None:
    # A removed feature gate on an API server that also serves APIs that will be removed.
    gates = "--feature-gates=SidecarContainers=true,GenericWorkload=true"
    served = "--runtime-config=networking.k8s.io/v1beta1=true,scheduling.k8s.io/v1alpha2=true"
    with_flag(lab, "cp-1", "kube-apiserver", gates)
    with_flag(lab, "cp-1", "kube-apiserver", served)
    run_on(lab, "cp-1", "systemctl restart kube-apiserver")
    # A removed flag on a kubelet.
    with_flag(lab, "worker-1", "kubelet", "--containerd=/run/containerd/containerd.sock")
    run_on(lab, "worker-1", "systemctl restart kubelet")
    send(api, "GET", "/readyz")
    # An object written with a removed API version, and a client that calls that version.
    apply = {"Content-Type": "application/apply-patch+yaml"}
    written = {"params": {"fieldManager": "ci"}, "content": json.dumps(OLD), "headers": apply}
    send(api, "PATCH", f"{CIDRS}/extra", **written)
    send(api, "GET", CIDRS, headers={"User-Agent": "velero-server/v1.9"})
    # An object stored in etcd in a version that the target cannot read.
    send(api, "POST", WORKLOADS, json=GANG)
    # An add-on that does not support the target, according to its own project.
    send(api, "POST", DEPLOYMENTS, json=addon("0.9.0"))
    # A webhook that fails closed and has no backend pods.
    send(api, "POST", HOOKS, json=HOOK)

    reasons = refused(pawl)
    details = "\n".join(reasons)

    def has_reason(code: str, *words: str) -> bool:
        return any(r.startswith(code) and all(w in r for w in words) for r in reasons)

    assert has_reason(
        "PAWL-U001", "SidecarContainers", "cp-1:/etc/kubernetes/kube-apiserver.env:1"
    ), details
    assert has_reason("PAWL-U001", "PAWL-C010", "kube-apiserver 1.37.0", "SidecarContainers"), (
        details
    )
    assert has_reason("PAWL-U003", "--containerd", "worker-1:/etc/kubernetes/kubelet.env:1"), (
        details
    )
    assert has_reason("PAWL-U003", "PAWL-C010", "kubelet 1.37.0", "unknown flag: --containerd"), (
        details
    )
    assert has_reason("PAWL-U006", "networking.k8s.io/v1beta1"), details
    assert has_reason("PAWL-S001", "ServiceCIDR", "extra", "ci applied the object"), details
    assert has_reason("PAWL-S001", "velero-server/v1.9"), details
    assert has_reason("PAWL-S017", "etcd/workloads.scheduling.k8s.io", "default/gang"), details
    assert has_reason(
        "PAWL-A001", "external-dns", "add-on to 0.10 before the Kubernetes upgrade"
    ), details
    assert has_reason("PAWL-W109", "gate"), details
    # No run was started.
    assert pawl.json("runs") == []

    # Fix everything that can be fixed.
    send(api, "DELETE", f"{HOOKS}/gate")
    send(api, "DELETE", f"{CIDRS.replace('v1beta1', 'v1')}/extra")
    send(api, "DELETE", f"{WORKLOADS}/gang")
    send(api, "PUT", f"{DEPLOYMENTS}/external-dns", json=addon("0.20.0"))
    without_flags(lab, "cp-1", "kube-apiserver")
    without_flags(lab, "worker-1", "kubelet")
    send(api, "GET", "/readyz")
    # Once the restarted components are healthy, only the clients in the audit log remain, including
    # the one that wrote the object. These need a waiver.
    left = refused(pawl)
    assert all(r.startswith("PAWL-S001") and "clients/" in r for r in left), "\n".join(left)
    assert any("velero-server/v1.9" in r for r in left), "\n".join(left)
    waivers = Path(lab.dir.config).parent / ".pawl-waivers.yaml"
    waivers.write_text(
        "waivers:\n- {code: PAWL-S001, owner: ada, expires: 2099-01-31, reason: it is new now}\n"
    )
    try:
        plan = wait_for_plan(pawl)
    finally:
        waivers.unlink()
    waived = [f for f in plan["findings"] if f["waived"]]
    assert {(f["code"], f["severity"]) for f in waived} == {("PAWL-S001", "blocker")}
    assert [w["owner"] for w in plan["waivers"]] == ["ada"]
    assert [f for f in plan["findings"] if f["code"].startswith("PAWL-A")] == []
