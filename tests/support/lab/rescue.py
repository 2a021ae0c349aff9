"""Faults that affect only the new Kubernetes version of a kubeadm lab."""

from __future__ import annotations

import json
import ssl
import threading
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from lab.probe import wait
from support.lab.fault_injection import Cluster

CONTROL_PLANE = ("cp-1", "cp-2", "cp-3")
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
TAG = "ctr -n k8s.io images tag --force"


@contextmanager
def crashing(cluster: Cluster, component: str, version: str, *hosts: str) -> Iterator[None]:
    """Put one version of a static pod into a crash loop, by giving its tag to another image."""
    image, saved = f"registry.k8s.io/{component}:v{version}", f"pawl.lab/saved:v{version}"

    def attempts(host: str) -> int:
        listed = json.loads(cluster.ssh(host, f"crictl ps -a --name {component} -o json"))
        return int(max(listed["containers"], key=lambda c: c["createdAt"])["metadata"]["attempt"])

    before = {host: attempts(host) for host in hosts}
    for host in hosts:
        other = f"registry.k8s.io/kube-scheduler:v{version}"
        cluster.ssh(host, f"{TAG} {image} {saved} && {TAG} {other} {image}")
        cluster.ssh(host, f"crictl ps -q --name {component} | xargs -r crictl stop --timeout 0")
    try:
        wait("a crash loop", lambda: all(attempts(h) >= before[h] + 3 for h in hosts), interval=3)
        yield
    finally:
        for host in hosts:
            cluster.ssh(host, f"{TAG} {saved} {image}")


def api_get(cluster: Cluster, address: str, path: str) -> bytes | None:
    """Return the response of an API server to an anonymous request, or None if it fails."""
    tls = ssl.create_default_context(cafile=cluster.lab.dir.pki / "ca.crt")
    client = HTTPSConnection(address, 6443, context=tls, timeout=2)
    try:
        client.request("GET", path)
        response = client.getresponse()
        return response.read() if response.status == 200 else None
    except OSError:
        return None
    finally:
        client.close()


@contextmanager
def webhook_that_needs(cluster: Cluster, minor: str) -> Iterator[None]:
    """Register a fail-closed webhook for pods that fails unless its caller serves `minor`."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            version = json.loads(api_get(cluster, self.client_address[0], "/version") or "{}")
            works = f"1.{version.get('emulationMinor', version.get('minor'))}" == minor
            review["response"] = {"uid": review.pop("request")["uid"], "allowed": True}
            self.send_response(200 if works else 500)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(review).encode())

    lab, user = cluster.lab, cluster.api_user()
    address = str(lab.spec.network.gateway)
    lab.pki.pair("webhook", "ca", "webhook", hosts=[address])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(lab.dir.pki / "webhook.crt", lab.dir.pki / "webhook.key")
    with ThreadingHTTPServer((address, 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
        exempt = {"key": "kubernetes.io/metadata.name", "operator": "NotIn"}
        webhook = {
            "name": "policy.pawl.lab",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "failurePolicy": "Fail",
            "rules": [rule | {"operations": ["CREATE"]}],
            "namespaceSelector": {"matchExpressions": [exempt | {"values": ["kube-system"]}]},
            "clientConfig": {
                "url": f"https://{address}:{server.server_port}/",
                "caBundle": b64encode(lab.pki.ca("ca")).decode(),
            },
        }
        body = {"metadata": {"name": "policy"}, "webhooks": [webhook]}
        user.request("POST", WEBHOOKS, json.dumps(body)).read()
        try:
            yield
        finally:
            user.request("DELETE", f"{WEBHOOKS}/policy").read()
            server.shutdown()
