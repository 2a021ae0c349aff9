"""`pawl check inventory` and `pawl check scan --notify` against real API servers.

The commands run as separate processes and use the API and SSH, as they do in production.
"""

import base64
import gzip
import json
import os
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

from support.lab.finding_codes import record_codes
from support.lab.scan_environment import STARTUP_TIMEOUT_SECONDS, ScanEnvironment, rig
from support.notification_receivers import Mailbox, Posts, https, smtp
from support.paths import ROOT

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


def token(cluster: ScanEnvironment, namespace: str = "web", account: str = "operator") -> str:
    """Request a token for a service account."""
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
    path = f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token"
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
    done = subprocess.run(
        [sys.executable, "-m", "pawl", *argv],
        capture_output=True, text=True, check=False, cwd=cluster.directory, timeout=600,
        env={**os.environ, "PYTHONPATH": f"{ROOT}/src:{ROOT}"},
    )  # fmt: skip
    record_codes(done.stdout + done.stderr)
    return done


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


# -- notifications ---------------------------------------------------------------------------


@pytest.fixture
def receivers(cluster: ScanEnvironment) -> Iterator[tuple[Mailbox, Posts]]:
    crt, key = cluster.authority.issue("receiver")
    with smtp(crt, key) as box, https(crt, key) as posts:
        yield box, posts


def notifier_config(cluster: ScanEnvironment, box: Mailbox, posts: Posts) -> Path:
    """Write a pawl.yaml with notifiers whose URLs are in files."""
    d = cluster.directory
    settings = yaml.safe_load((d / "pawl.yaml").read_text())
    for file, text in (
        ("hook", f"{posts.url}/T0P"),
        ("smtp", f"smtp://pawl:s3cret@127.0.0.1:{box.port}"),
    ):
        (d / file).touch(mode=0o600)
        (d / file).write_text(text)
    (d / "owners.yaml").write_text(
        yaml.safe_dump({
            "owners": {"team-web": [{"notifier": "mail", "to": ["web@example.com"]}]},
            "default": [{"notifier": "ops"}],
        })
    )  # fmt: skip
    settings["findings"] = {"owners": "owners.yaml"}
    settings["notifiers"] = [
        {"name": "ops", "kind": "webhook", "url_file": "hook", "ca": "ca.crt"},
        {"name": "mail", "kind": "email", "url_file": "smtp", "ca": "ca.crt", "sender": "p@a.test"},
    ]
    path = d / "notifiers.yaml"
    path.write_text(yaml.safe_dump(settings))
    return path


def test_owners_are_notified_by_email_and_webhook(
    cluster: ScanEnvironment, receivers: tuple[Mailbox, Posts]
) -> None:
    box, posts = receivers
    command = ("check", "scan", "--notify", "--config", str(notifier_config(cluster, box, posts)))
    dry = pawl(cluster, *command, "--dry-run")
    assert "To: mail web@example.com" in dry.stderr
    assert (box.mails, posts.received) == ([], [])
    posts.status = [500]
    sent = pawl(cluster, *command)
    assert sent.returncode == 4
    assert "ops returned HTTP 500" in sent.stderr
    ((_, recipients, message),) = box.mails
    assert recipients == ["web@example.com"]
    assert "Helm release web/operator" in message.get_content()
    ((_, _, body),) = posts.received
    assert "cert/cert-manager" in body["text"]
    everything = f"{dry.stdout}{dry.stderr}{sent.stdout}{sent.stderr}{body}{message}"
    for secret in ("s3cret", "T0P", "hunter2"):
        assert secret not in everything


def test_cron_job_scans_completely_with_its_service_account(
    cluster: ScanEnvironment, receivers: tuple[Mailbox, Posts], tmp_path: Path
) -> None:
    """The cluster has no kubelet, so the container's command runs locally."""
    manifest = (ROOT / "deploy/scan/cronjob.yaml").read_text()
    objects = {item["kind"]: item for item in yaml.safe_load_all(manifest)}
    for kind, item in objects.items():
        api = "/api/v1" if item["apiVersion"] == "v1" else f"/apis/{item['apiVersion']}"
        scope = "/namespaces/pawl-scan" if "namespace" in item["metadata"] else ""
        cluster.call("POST", f"{api}{scope}/{kind.lower()}s?fieldValidation=Strict", item)
    pod = objects["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    cluster.call(  # Pod Security admission checks only pods.
        "POST",
        "/api/v1/namespaces/pawl-scan/pods?dryRun=All",
        {"metadata": {"name": "scan"}, "spec": pod},
    )
    cluster.call("POST", "/api/v1/nodes", {
        "metadata": {"name": "cp-1", "labels": {"node-role.kubernetes.io/control-plane": ""}},
        "status": {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
                   "nodeInfo": {"kubeletVersion": "v1.36.0", "operatingSystem": "linux"}},
    })  # fmt: skip
    for name, text in objects["ConfigMap"]["data"].items():
        local = text.replace("port: 6443", f"port: {cluster.port}")
        local = local.replace("kubernetes.default.svc", f"127.0.0.1:{cluster.port}")
        local = local.replace("/var/run/secrets/kubernetes.io/serviceaccount", str(tmp_path))
        (tmp_path / name).write_text(local.replace("url_env:", "ca: ca.crt, url_env:"))
    (tmp_path / "ca.crt").write_bytes(cluster.authority.ca.read_bytes())
    (tmp_path / "token").write_text(token(cluster, "pawl-scan", pod["serviceAccountName"]))
    (home := tmp_path / "home").mkdir()
    posts = receivers[1]
    *shell, script = pod["containers"][0]["command"]

    def run_job() -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*shell, f'pawl() {{ "$0" -m pawl "$@"; }}\n{script}', sys.executable],
            capture_output=True, text=True, check=False, cwd=tmp_path, timeout=600,
            env={**os.environ, "PYTHONPATH": f"{ROOT}/src", "HOME": str(home),
                 "CHAT_URL": posts.url},
        )  # fmt: skip

    job = run_job()
    assert job.returncode == 0, job.stdout + job.stderr
    assert "not read" not in job.stdout.splitlines()[-1], job.stdout
    assert any("Helm release web/operator" in body["text"] for _, _, body in posts.received)
    posts.status = [500]
    assert run_job().returncode != 0
