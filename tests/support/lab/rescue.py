"""Faults that affect only the new Kubernetes version of a kubeadm lab."""

import json
import ssl
import threading
import time
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from lab.probe import wait
from support.lab.fault_injection import Cluster
from support.lab.health import wait_until_healthy

CONTROL_PLANE = ("cp-1", "cp-2", "cp-3")
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
TAG = "ctr -n k8s.io images tag --force"
FLAP = """\
# Ends each API server that is 45 s old, if its binary has the size in $1.
while sleep 1; do
  for pid in $(pidof kube-apiserver); do
    [ "$(ps -o etimes= -p $pid)" -ge 45 ] || continue
    [ "$(stat -Lc %s /proc/$pid/exe)" = "$1" ] && kill -9 $pid
  done
done
"""


def attempts(cluster: Cluster, host: str, component: str) -> int:
    """Return the kubelet's restart count for the newest container of a static pod."""
    listed = json.loads(cluster.ssh(host, f"crictl ps -a --name {component} -o json"))
    if not listed["containers"]:  # The kubelet is replacing the pod.
        return 0
    return int(max(listed["containers"], key=lambda c: c["createdAt"])["metadata"]["attempt"])


@contextmanager
def until_restarted(
    cluster: Cluster, component: str, hosts: Sequence[str], times: int = 3
) -> Iterator[None]:
    """After the block, wait until the kubelets have restarted a static pod that often."""
    expected = {host: attempts(cluster, host, component) + times for host in hosts}
    yield
    wait(
        f"restarts of {component}",
        lambda: all(attempts(cluster, host, component) >= expected[host] for host in hosts),
        interval=2,
    )


def kill(cluster: Cluster, host: str, component: str) -> None:
    cluster.ssh(host, f"crictl ps -q --name {component} | xargs -r crictl stop --timeout 0")


@contextmanager
def crashing(cluster: Cluster, component: str, version: str, *hosts: str) -> Iterator[None]:
    """Put one version of a static pod into a crash loop, by giving its tag to another image."""
    image, saved = f"registry.k8s.io/{component}:v{version}", f"pawl.lab/saved:v{version}"
    other = "kube-controller-manager" if component == "kube-scheduler" else "kube-scheduler"
    with ExitStack() as undo:
        with until_restarted(cluster, component, hosts):
            for host in hosts:
                cluster.ssh(host, f"{TAG} {image} {saved}")
                undo.callback(cluster.ssh, host, f"{TAG} {saved} {image}")
                cluster.ssh(host, f"{TAG} registry.k8s.io/{other}:v{version} {image}")
                kill(cluster, host, component)
        yield


@contextmanager
def flapping(cluster: Cluster) -> Iterator[None]:
    """Kill each API server of the current version once it is 45 seconds old.

    The block begins when all of them are ready again after their second crash.
    """
    size = "$(stat -Lc %s /proc/$(pidof kube-apiserver)/exe)"
    with ExitStack() as undo:
        with until_restarted(cluster, "kube-apiserver", CONTROL_PLANE, times=2):
            for host in CONTROL_PLANE:
                cluster.write(host, "/root/flap.sh", FLAP)
                cluster.ssh(host, f"systemd-run --collect --unit flap sh /root/flap.sh {size}")
                undo.callback(cluster.ssh, host, "systemctl stop flap")
                kill(cluster, host, "kube-apiserver")
        wait("ready API servers", lambda: len(served_versions(cluster)) == len(CONTROL_PLANE))
        yield


def served_versions(cluster: Cluster) -> list[str]:
    """Return the version of each API server that is ready."""
    versions = []
    for host in CONTROL_PLANE:
        address = str(cluster.lab.machine(host).address())
        if api_get(cluster, address, "/readyz") and (body := api_get(cluster, address, "/version")):
            versions.append(json.loads(body)["gitVersion"].removeprefix("v"))
    return versions


def restore_version(cluster: Cluster, version: str) -> None:
    """Start the API servers and controllers with a version, in pods that have never crashed.

    A label gives each pod a new UID, because a kubelet remembers a pod's back-off.
    """
    label = rf"/ restored: /d; s/^  labels:$/&\n    restored: t{time.time_ns()}/"
    script = f"{label}; /image: /s/:v1[.0-9]*$/:v{version}/"
    for host in CONTROL_PLANE:
        cluster.ssh(host, f"sed -i '{script}' /etc/kubernetes/manifests/kube-*.yaml")

    def is_restored() -> bool:
        if any(attempts(cluster, host, "kube-apiserver") for host in CONTROL_PLANE):
            return False
        return served_versions(cluster) == [version] * len(CONTROL_PLANE)

    wait(version, is_restored, interval=2)
    wait_until_healthy(cluster.lab)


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
