"""A rehearsal of a real kubeadm cluster predicts which workloads its upgrade restarts.

The controller manager of Kubernetes 1.34.0 restarts every StatefulSet pod that an earlier version
created (kubernetes/kubernetes#134773), so the prediction is not empty.
"""

import json
import ssl
import threading
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import msgspec

from lab.cluster import Lab
from lab.probe import APPLY, Prober, wait
from lab.workloads import NAMESPACE
from pawl.core.model.rehearsal import Rehearsal, Verdict
from support.lab.discovery import initialized_pawl
from support.lab.fault_injection import Cluster, eventually
from support.lab.kubeadm import KUBECTL
from support.lab.machines import LabMaker

OLD, NEW = "1.33.4", "1.34.0"
SECRET = "value-that-must-stay-in-the-cluster"
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"


def apply(lab: Lab, collection: str, item: dict[str, Any]) -> None:
    path, address = f"{collection}/{item['metadata']['name']}", str(lab.spec.network.load_balancer)
    with closing(Prober(lab.spec, lab.pki)) as api:
        wait(path, lambda: bool(api.request(address, "PATCH", path + APPLY, item)))


@contextmanager
def admission_webhook(lab: Lab) -> Iterator[list[str]]:
    """Register a fail-closed webhook for new pods, and yield the names of the pods that it sees."""
    admitted: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            request = review.pop("request")
            admitted.append(request.get("name", ""))
            response = {"uid": request["uid"], "allowed": True}
            body = json.dumps({**review, "response": response}).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    address = str(lab.spec.network.gateway)
    lab.pki.pair("webhook", "ca", "webhook", hosts=(address,), client=False)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(lab.dir.pki / "webhook.crt", lab.dir.pki / "webhook.key")
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
    with ThreadingHTTPServer((address, 0), Handler) as server:
        server.socket = context.wrap_socket(
            server.socket, server_side=True, do_handshake_on_connect=False
        )
        threading.Thread(target=server.serve_forever, daemon=True).start()
        webhook = {
            "name": "pods.pawl.example.com",
            "failurePolicy": "Fail",
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
            "clientConfig": {
                "url": f"https://{address}:{server.server_port}/",
                "caBundle": b64encode(lab.pki.ca("ca")).decode(),
            },
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": NAMESPACE}},
            "rules": [{**rule, "operations": ["CREATE"]}],
        }
        configuration = {
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "pods"},
            "webhooks": [webhook],
        }
        try:
            apply(lab, WEBHOOKS, configuration)
            yield admitted
        finally:
            server.shutdown()


def workloads_by_pod(cluster: Cluster) -> dict[str, str]:
    """Return the workload ("Kind namespace/name") of each pod by UID, except for static pods."""
    found = {}
    for pod in json.loads(cluster.ssh("cp-1", *KUBECTL, "get", "pods", "-A", "-o", "json"))[
        "items"
    ]:
        meta = pod["metadata"]
        kind, name = next((owner["kind"], owner["name"]) for owner in meta["ownerReferences"])
        if kind == "ReplicaSet":
            kind, name = "Deployment", name.rpartition("-")[0]
        if kind != "Node":
            found[meta["uid"]] = f"{kind} {meta['namespace']}/{name}"
    return found


def test_upgrade_restarts_exactly_the_workloads_that_the_rehearsal_predicted(
    lab_maker: LabMaker, tmp_path: Path
) -> None:
    """The plan upgrades only the control plane. A complete upgrade drains every node, which would
    restart every workload and leave nothing to compare."""
    lab = lab_maker(
        "rehearse", layout="kubeadm", kubernetes=OLD, to=(NEW,), audit=True, encryption=True
    )
    cluster = Cluster(lab, tmp_path)
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "password"}}
    apply(lab, f"/api/v1/namespaces/{NAMESPACE}/secrets", {**secret, "stringData": {"k": SECRET}})
    cluster.ssh("cp-1", "grep -qa k8s:enc:secretbox /var/lib/etcd/member/snap/db")
    cluster.ssh("cp-1", "test -s /var/log/kubernetes/audit.log")

    with admission_webhook(lab) as admitted:
        pawl = initialized_pawl(lab, tmp_path, policy={"require_rehearsal": True})
        pawl.minors = (OLD.rpartition(".")[0], NEW.rpartition(".")[0])
        digest = pawl.create_plan("--to", NEW, "--only", "control-plane", "--etcd", "keep")
        assert "pawl check rehearse" in pawl.ended("approve", digest).stderr
        before = workloads_by_pod(cluster)
        admitted.clear()

        done = pawl.ended("check", "rehearse", "-o", "json")
        output = done.stdout + done.stderr
        assert done.returncode == 2, output
        rehearsal = msgspec.json.decode(done.stdout, type=Rehearsal)
        assert (rehearsal.verdict, rehearsal.plan) == (Verdict.FAILED, digest), output
        assert {stage.status for stage in rehearsal.stages} == {"completed"}, output
        assert "kube-apiserver --encryption-provider-config" in rehearsal.replaced_flags
        assert "kube-apiserver --authorization-mode" not in rehearsal.replaced_flags
        assert SECRET not in output
        assert (admitted, workloads_by_pod(cluster)) == ([], before)
        predicted = {w for s in rehearsal.stages if s.name != "rollback" for w in s.restarted}
        assert predicted == {f"StatefulSet {NAMESPACE}/redis"}

        pawl("approve", digest, ok=(2,))
        approvals = ("failed-rehearsal", "plan", "control-plane-finalize")
        shown = pawl("approve", digest, *approvals, "--reason", "Redis may restart")
        assert f"StatefulSet {NAMESPACE}/redis" in shown
        pawl.run()

        def restarted() -> set[str]:
            after = workloads_by_pod(cluster)
            return {workload for uid, workload in before.items() if uid not in after}

        eventually("the predicted workloads restart", lambda: restarted() >= predicted)
        eventually("the webhook admits the new pod", lambda: "redis-0" in admitted)
        assert restarted() == predicted

    assert {c["version"] for c in pawl.complete_status()["controllers"]} == {NEW}
    assert pawl.json("report", ok=(0, 1, 3))["rehearsal"] == json.loads(done.stdout)
