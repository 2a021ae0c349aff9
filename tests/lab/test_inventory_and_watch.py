"""`pawl check inventory` and `pawl check watch` against real API servers with RBAC, Deployments and
Helm.

The commands run as separate processes and use the API and SSH, as they do in production.
"""

from __future__ import annotations

import base64
import gzip
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from pawl.cli.exit_codes import BUSY
from support.lab.scan_environment import STARTUP_TIMEOUT_SECONDS, ScanEnvironment, rig
from support.notification_receivers import Mailbox, Posts, https, smtp
from support.paths import ROOT
from support.ports import free_port

pytestmark = pytest.mark.lab
APPS = "/apis/apps/v1/namespaces"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
FLOWS = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas"
COREFILE = ".:53 {\n    errors\n    kubernetes cluster.local {\n        upstream\n    }\n}\n"
HELM_CRD = b"""\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: widgets.example.com
"""


def helm_release(secret_value: str) -> dict[str, Any]:
    """Return a Helm 3 release Secret with a value that must never appear in any output."""
    release = {
        "name": "operator",
        "namespace": "web",
        "version": 2,
        "info": {"status": "deployed"},
        "chart": {
            "metadata": {"name": "widget-operator", "version": "0.4.0", "appVersion": "1.4.0",
                         "kubeVersion": ">=1.25.0-0 <1.37.0-0"},
            "values": {"password": secret_value},
            "files": [{"name": "crds/w.yaml", "data": base64.b64encode(HELM_CRD).decode()}],
        },
        "config": {"password": secret_value},
        "manifest": "---\napiVersion: v1\nkind: ConfigMap\n",
    }  # fmt: skip
    packed = base64.b64encode(gzip.compress(json.dumps(release).encode())).decode()
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "helm.sh/release.v1",
        "metadata": {
            "name": "sh.helm.release.v1.operator.v2",
            "labels": {"owner": "helm", "name": "operator", "version": "2", "status": "deployed"},
        },
        "data": {"release": base64.b64encode(packed.encode()).decode()},
    }


def deployment(name: str, image: str, account: str, **meta: Any) -> dict[str, Any]:
    labels = {"app": name}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, **meta},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {
                    "serviceAccountName": account,
                    "containers": [{"name": "c", "image": image}],
                },
            },
        },
    }


def crd() -> dict[str, Any]:
    schema = {"openAPIV3Schema": {"type": "object"}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"kind": "Widget", "plural": "widgets", "singular": "widget"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


def populate(cluster: ScanEnvironment) -> None:
    def make(path: str, body: dict[str, Any]) -> None:
        cluster.call("POST", path, body)

    for name, owner in (("web", "team-web"), ("cert", "")):
        notes = {"annotations": {"pawl.dev/owner": owner}} if owner else {}
        make("/api/v1/namespaces", {"apiVersion": "v1", "kind": "Namespace",
                                    "metadata": {"name": name, **notes}})  # fmt: skip
    make(f"{RBAC}/clusterroles", {
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": {"name": "widgets"},
        "rules": [{"apiGroups": ["example.com"], "resources": ["widgets"], "verbs": ["*"]},
                  {"apiGroups": ["extensions"], "resources": ["ingresses"], "verbs": ["get"]}],
    })  # fmt: skip
    for namespace, account in (("web", "operator"), ("cert", "cert-manager")):
        make(f"{RBAC}/clusterrolebindings", {
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
            "metadata": {"name": account},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole",
                        "name": "widgets"},
            "subjects": [{"kind": "ServiceAccount", "namespace": namespace, "name": account}],
        })  # fmt: skip
        named = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account}}
        make(f"/api/v1/namespaces/{namespace}/serviceaccounts", named)
    released = {"annotations": {"meta.helm.sh/release-name": "operator",
                                "meta.helm.sh/release-namespace": "web"}}  # fmt: skip
    operator = deployment("operator", "example/widget-operator:1.4.0", "operator", **released)
    make(f"{APPS}/web/deployments", operator)
    make(f"{APPS}/web/deployments", deployment("shop", "example/shop:7", "default"))
    make(f"{APPS}/cert/deployments",
         deployment("cert-manager", "quay.io/jetstack/cert-manager-controller:v1.19.2",
                    "cert-manager"))  # fmt: skip
    dns = deployment("coredns", "registry.k8s.io/coredns/coredns:v1.6.9", "default")
    dns["spec"]["template"]["spec"]["volumes"] = [{"name": "c", "configMap": {"name": "coredns"}}]
    make(f"{APPS}/kube-system/deployments", dns)
    make("/api/v1/namespaces/kube-system/configmaps",
         {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "coredns"},
          "data": {"Corefile": COREFILE}})  # fmt: skip
    make("/api/v1/namespaces/web/secrets", helm_release("hunter2"))
    make("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd())


def token(cluster: ScanEnvironment) -> str:
    """Request a token for the operator's service account."""
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
    path = "/api/v1/namespaces/web/serviceaccounts/operator/token"
    return str(cluster.call("POST", path, request)["status"]["token"])


def call_as_operator(cluster: ScanEnvironment) -> None:
    """Make one API call as the service account, so that it appears in the audit log."""
    request = urllib.request.Request(
        f"https://127.0.0.1:{cluster.port}/apis/example.com/v1/widgets",
        headers={"Authorization": f"Bearer {token(cluster)}", "User-Agent": "widget-operator/1.4"},
    )
    context = ssl.create_default_context(cafile=str(cluster.authority.ca))
    end = time.monotonic() + STARTUP_TIMEOUT_SECONDS
    while True:
        try:
            with urllib.request.urlopen(request, context=context, timeout=60):
                return
        except urllib.error.HTTPError as error:  # The CRD's storage is still initializing.
            if error.code not in (404, 429) or time.monotonic() > end:
                raise
            time.sleep(0.2)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ScanEnvironment]:
    with rig(tmp_path_factory.mktemp("inventory")) as instance:
        populate(instance)
        call_as_operator(instance)
        yield instance


def pawl(cluster: ScanEnvironment, *argv: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "pawl", *argv],
        capture_output=True, text=True, check=False, cwd=cluster.directory, timeout=600,
        env={**os.environ, "PYTHONPATH": f"{ROOT}/src:{ROOT}"},
    )  # fmt: skip


def test_inventory_of_a_real_cluster(cluster: ScanEnvironment) -> None:
    done = pawl(
        cluster, "check", "inventory", "--to", "1.37", "-o", "json", "--config", "pawl.yaml"
    )
    assert done.stdout, done.stderr
    assert "hunter2" not in done.stdout + done.stderr, "release values must never be printed"
    found = json.loads(done.stdout)
    assert found["server"] == "1.36.0"
    assert found["path"] == ["1.36", "1.37"]
    clients = {c["name"]: c for c in found["clients"]}
    assert set(clients) == {"operator", "cert-manager", "coredns"}, "shop has no RBAC grant"

    operator = clients["operator"]
    assert operator["detected_by"] == ["rbac", "audit"]
    assert operator["callers"][0]["agent"] == "widget-operator/1.4"
    assert (operator["owner"], operator["owner_source"]) == ("team-web", "namespace web")
    assert operator["chart"] == "widget-operator 0.4.0"
    assert operator["crds"] == ["widgets.example.com"]
    assert "all widgets of example.com" in operator["access"]
    assert operator["bindings"] == ["ClusterRoleBinding operator"]

    (hop,) = clients["cert-manager"]["hops"]
    assert (hop["minor"], hop["verdict"]) == ("1.37", "unsupported")
    assert "cert-manager/website" in hop["source"]

    codes = {(f["code"], f["subject"]) for f in found["findings"]}
    assert ("PAWL-A005", "Helm release web/operator") in codes
    assert ("PAWL-A006", "ConfigMap kube-system/coredns") in codes
    assert ("PAWL-A008", "Deployment web/operator") in codes
    assert any(c["user"] == "admin" for c in found["external_callers"])
    assert not any(c["agent"].startswith("pawl/") for c in found["external_callers"])
    unread = [u for u in found["unread"] if "binaries of pods" not in u["source"]]
    assert unread == []


def test_inventory_works_with_a_kubeconfig_and_reports_missing_permissions(
    cluster: ScanEnvironment,
) -> None:
    admin = pawl(cluster, "check", "inventory", "--to", "1.37", "-o", "csv",
                 "--kubeconfig", str(cluster.kubeconfig()))  # fmt: skip
    assert "widget-operator 0.4.0" in admin.stdout, admin.stderr
    restricted = pawl(cluster, "check", "inventory", "--to", "1.37", "-o", "json",
                "--kubeconfig", str(cluster.kubeconfig("eve", "unprivileged")))  # fmt: skip
    assert restricted.returncode == 3, restricted.stderr
    sources = {u["source"] for u in json.loads(restricted.stdout)["unread"]}
    assert {"Deployment", "roles", "role bindings", "custom resource definitions"} <= sources
    assert "helm/secrets" in sources


# -- watch -----------------------------------------------------------------------------------


@pytest.fixture
def receivers(cluster: ScanEnvironment) -> Iterator[tuple[Mailbox, Posts]]:
    crt, key = cluster.authority.issue("receiver")
    with smtp(crt, key) as box, https(crt, key) as posts:
        yield box, posts


def watch_config(cluster: ScanEnvironment, box: Mailbox, posts: Posts, name: str) -> Path:
    """Write a pawl.yaml with notifiers, its own state directory and secrets in files."""
    d = cluster.directory
    settings = yaml.safe_load((d / "pawl.yaml").read_text())
    for file, text in (("hook", f"{posts.url}/T0P"), ("password", "s3cret")):
        (d / file).touch(mode=0o600)
        (d / file).write_text(text)
    (d / "owners.yaml").write_text(
        yaml.safe_dump({
            "owners": {"team-web": [{"notifier": "mail", "to": ["web@example.com"]}]},
            "default": [{"notifier": "ops"}],
        })
    )  # fmt: skip
    settings["state"] = f"state-{name}"
    settings["watch"] = {
        "to": "1.37", "deadline": "2027-01-31", "interval": 60, "owners": "owners.yaml",
        "listen": f"127.0.0.1:{free_port()}",
        "notifiers": [
            {"name": "ops", "kind": "webhook", "url_file": "hook", "ca": "ca.crt"},
            {"name": "mail", "kind": "email", "server": "127.0.0.1", "port": box.port,
             "sender": "pawl@example.com", "user": "pawl", "password_file": "password",
             "ca": "ca.crt"},
        ],
    }  # fmt: skip
    path = d / f"{name}.yaml"
    path.write_text(yaml.safe_dump(settings))
    return path


def test_each_owner_is_notified_once_by_email_and_webhook(
    cluster: ScanEnvironment, receivers: tuple[Mailbox, Posts]
) -> None:
    box, posts = receivers
    config = watch_config(cluster, box, posts, "once")
    dry = pawl(cluster, "check", "watch", "--once", "--dry-run", "--config", str(config))
    assert "To: mail web@example.com" in dry.stdout, dry.stderr
    assert (box.mails, posts.received) == ([], [])
    posts.status = [500]
    first = pawl(cluster, "check", "watch", "--once", "--config", str(config))
    assert "ops returned HTTP 500" in first.stderr
    posts.status = [200]
    for _ in range(2):
        again = pawl(cluster, "check", "watch", "--once", "--config", str(config))
    ((_, recipients, message),) = box.mails
    assert recipients == ["web@example.com"]
    assert "Helm release web/operator" in message.get_content()
    assert "2027-01-31" in message["Subject"]
    assert len(posts.received) == 2, "one failure, one retry and no repeats"
    assert posts.received[0][1]["Idempotency-Key"] == posts.received[1][1]["Idempotency-Key"]
    assert "cert/cert-manager" in posts.received[1][2]["text"]
    history = cluster.directory / "state-once" / "watch.db"
    assert history.stat().st_mode & 0o777 == 0o600
    data = history.read_bytes() + (history.parent / "watch.db-wal").read_bytes() if (
        history.parent / "watch.db-wal").exists() else history.read_bytes()  # fmt: skip
    everything = data + (dry.stdout + first.stderr + again.stderr + again.stdout).encode()
    for secret in (b"s3cret", b"T0P", b"hunter2"):
        assert secret not in everything
    shown = pawl(cluster, "check", "watch", "--show", "-o", "json", "--config", str(config))
    notified = {f["subject"]: f["notified"] for f in json.loads(shown.stdout)}
    assert notified["Helm release web/operator"] == ["mail web@example.com"]


def test_watch_service_serves_metrics_and_stops_on_sigterm(
    cluster: ScanEnvironment, receivers: tuple[Mailbox, Posts]
) -> None:
    config = watch_config(cluster, *receivers, "service")
    listen = yaml.safe_load(config.read_text())["watch"]["listen"]
    log = (cluster.directory / "watch.log").open("w+")
    process = subprocess.Popen(
        [sys.executable, "-m", "pawl", "check", "watch", "--config", str(config)],
        stderr=log, cwd=cluster.directory, env={**os.environ, "PYTHONPATH": f"{ROOT}/src:{ROOT}"},
    )  # fmt: skip
    try:
        end = time.monotonic() + STARTUP_TIMEOUT_SECONDS
        text = ""
        while "pawl_watch_last_round_timestamp_seconds{" not in text or not receivers[0].mails:
            assert process.poll() is None, Path(log.name).read_text()
            assert time.monotonic() < end, Path(log.name).read_text()
            try:
                with urllib.request.urlopen(f"http://{listen}/metrics", timeout=5) as response:
                    text = response.read().decode()
            except (urllib.error.URLError, OSError):
                pass
            time.sleep(0.2)
        assert re.search(r'pawl_watch_findings\{[^}]*code="PAWL-A005"[^}]*\} 1', text)
        second = pawl(cluster, "check", "watch", "--once", "--config", str(config))
        assert second.returncode == BUSY
        assert "another pawl" in second.stderr
        process.send_signal(signal.SIGTERM)
        assert process.wait(STARTUP_TIMEOUT_SECONDS) == 0, Path(log.name).read_text()
        assert "SIGTERM: stopping" in Path(log.name).read_text()
    finally:
        if process.poll() is None:
            process.kill()
            process.wait()
