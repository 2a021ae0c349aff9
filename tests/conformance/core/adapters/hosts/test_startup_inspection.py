"""Startup checks, from real files through the real shell script to findings."""

import base64
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from pawl.core.adapters.hosts.snapshot import SCRIPT, HostSnapshot
from pawl.core.adapters.hosts.startup.inspection import inspect
from pawl.core.model.facts.cluster import ClusterState, Host, Installed, Node
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Target
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.preflight.checks import Facts, startup
from support.cluster_states import cluster, config
from support.pki import Credential, encoded

UPGRADE = Target(kubernetes="1.37.0")
CONFIG = config(cluster())
HEADER = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}
SWAP = "Filename Type Size Used Priority\n/swap.img file 1024 0 -2\n"
needs_openssl = pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")


class Machine:
    """A healthy kubeadm control plane node below a directory."""

    def __init__(self, root: Path) -> None:
        self.root, self.hostname, self.runtime = root, "node-1", "containerd://1.7.0"
        self.transcript = ""
        self.kernel: dict[tuple[str, str], str] = {("text", "/proc/swaps"): ""}
        self.ca = Credential("kubernetes")
        self.write("pki/ca.crt", self.ca.certificate)
        self.rotated = self.write("pki/kubelet-client-current.pem", self.client().both)
        self.refer_to(self.rotated)
        self.config: dict[str, Any] = {"rotateCertificates": True, "staticPodPath": "manifests"}
        self.configure()
        self.write("extra.env", "")
        self.write("drop-in.conf", "")
        self.write(
            "kubelet.service",
            f'[Service]\nEnvironment="A=--kubeconfig={root}/kubelet.conf '
            f'--bootstrap-kubeconfig={root}/bootstrap.conf"\nExecStart=/usr/bin/kubelet $A '
            f"--config={root}/config.yaml --cert-dir={root}/pki --root-dir={root} $EXTRA\n",
        )
        self.write(
            "bin/systemctl",
            f"#!/bin/sh\necho 'EnvironmentFiles={root}/extra.env (ignore_errors=no)'\n"
            f"echo FragmentPath={root}/kubelet.service\necho DropInPaths={root}/drop-in.conf\n",
        ).chmod(0o755)
        self.serve(Credential("server", self.ca))
        self.write("pki/bundle.crt", self.ca.certificate)
        self.write("pki/secret.yaml", "kind: EncryptionConfiguration\nkeys: [{secret: hunter2}]\n")
        args = [
            "--tls-cert-file=/in/server.crt",
            "--tls-private-key-file=/in/server.key",
            "--client-ca-file=/in/bundle.crt",
            "--encryption-provider-config=/in/secret.yaml",
            "--oidc-ca-file=/etc/in-the-image.crt",
        ]
        container = {
            "name": "kube-apiserver",
            "image": "k/s:v1.36.0",
            "command": ["kube-apiserver"],
        }
        container |= {"args": args, "volumeMounts": [{"name": "pki", "mountPath": "/in"}]}
        volume = {"name": "pki", "hostPath": {"path": f"{root}/pki"}}
        self.pod: dict[str, Any] = {
            "kind": "Pod",
            "metadata": {"name": "kube-apiserver", "namespace": "kube-system"},
            "spec": {"containers": [container], "volumes": [volume]},
        }
        self.write("manifests/kube-apiserver.yaml", yaml.safe_dump(self.pod))

    def write(self, name: str, text: str) -> Path:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def remove(self, name: str) -> None:
        (self.root / name).unlink()

    def client(self, days: int = 300, lifetime: int = 365, node: str = "node-1") -> Credential:
        return Credential(f"system:node:{node}", self.ca, days, lifetime)

    def serve(self, credential: Credential, name: str = "server") -> None:
        self.write(f"pki/{name}.crt", credential.certificate)
        self.write(f"pki/{name}.key", credential.key)

    def configure(self, **fields: Any) -> None:
        self.config |= fields
        self.write("config.yaml", yaml.safe_dump(HEADER | self.config))

    def flags(self, flags: str) -> None:
        self.write("extra.env", f'EXTRA="{flags}"\n')

    def kubeconfig(self, user: dict[str, str], name: str = "kubelet.conf") -> dict[str, Any]:
        cluster = {"server": "https://api:6443", "certificate-authority": "pki/ca.crt"}
        unused = {"client-certificate-data": encoded(self.client(-400).certificate)}
        document = {
            "current-context": "a@b",
            "contexts": [{"name": "a@b", "context": {"cluster": "b", "user": "system:node:a"}}],
            "clusters": [{"name": "b", "cluster": cluster}],
            "users": [{"name": "old", "user": unused}, {"name": "system:node:a", "user": user}],
        }
        self.write(name, yaml.safe_dump(document))
        return document

    def refer_to(self, path: Path) -> None:
        self.kubeconfig({"client-certificate": str(path), "client-key": str(path)})

    def embed(self, credential: Credential, key: str = "") -> dict[str, Any]:
        certificate, key = encoded(credential.both), encoded(key or credential.key)
        return self.kubeconfig({"client-certificate-data": certificate, "client-key-data": key})

    def api_server_flags(self, *flags: str) -> None:
        self.pod["spec"]["containers"][0]["args"] += flags
        self.write("manifests/kube-apiserver.yaml", yaml.safe_dump(self.pod))

    def bootstrap(self) -> None:
        self.kubeconfig({"token": "hunter2"}, "bootstrap.conf")

    def swap_on(self) -> None:
        self.kernel["text", "/proc/swaps"] = SWAP

    def read(self) -> Host:
        layout = LayoutConfig(kind="kubeadm", manifests=f"{self.root}/manifests")
        installed = (
            Installed(component="kube-apiserver", state="up", pod=True),
            Installed(component="kubelet", state="up"),
        )
        host = Host(name="h", address="", hostname=self.hostname, installed=installed)
        files, environment = HostSnapshot(), {"PATH": f"{self.root}/bin:{os.environ['PATH']}"}
        for root in ("/sys/fs/cgroup", "/sys/fs/cgroup/memory"):  # hide those of the test host
            for name in ("kubepods", "kubepods.slice"):
                files.add(f"path\t{root}/{name}\tmissing\t\t")
        for (mode, path), text in self.kernel.items():
            files.add(f"{mode}\t{path}\tok\t{encoded(text)}\t")
        while True:
            result = inspect(host, layout, files)
            if not (requests := files.take_requests()):
                return result
            argv = ["/bin/sh", "-s", "--", *(word for request in requests for word in request)]
            ran = subprocess.run(
                argv, input=SCRIPT, capture_output=True, text=True, env=environment, check=True
            )
            files.add(ran.stdout)
            for row in ran.stdout.splitlines()[:-1]:
                mode, _, kind, data, value = row.split("\t")
                if mode == "unit-part":
                    data = "" if kind in ("property", "specifier") else value
                self.transcript += base64.b64decode(data).decode()
            self.transcript += ran.stdout + ran.stderr

    def state(self) -> ClusterState:
        node = Node(name="node-1", host="h", kubelet="1.36.0", runtime=self.runtime)
        return ClusterState(cluster="c", taken_at=time.time(), hosts=(self.read(),), nodes=(node,))

    def findings(self, target: Target = UPGRADE) -> list[Finding]:
        facts = Facts(state=self.state(), target=target, config=CONFIG)
        checks = (
            startup.files,
            startup.certificates,
            startup.node_names,
            startup.mutual_trust,
            startup.host_requirements,
            startup.manifest_edits,
        )
        # admin.conf has a fixed path outside the test's directory.
        return [f for check in checks for f in check(facts) if "admin.conf" not in f.subject]


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


def expired_issuer(m: Machine) -> None:
    old = Credential("kubernetes", days=-1)
    m.serve(Credential("server", old))
    m.kubeconfig({"token": "hunter2"})
    m.rotated.unlink()
    m.write("pki/bundle.crt", m.ca.certificate + old.certificate)


def foreign_ca(m: Machine) -> None:
    m.write("pki/ca.crt", Credential("kubernetes").certificate)


def drop_in(m: Machine, **fields: Any) -> None:
    m.flags(f"--config-dir={m.root}/conf.d")
    m.write("conf.d/20-local.conf", yaml.safe_dump(HEADER | fields))
    m.write("conf.d/30-local.conf.bak", "a: [")


def shell_command(m: Machine) -> None:
    m.pod["spec"]["containers"][0]["command"] = ["sh", "-c", "kube-apiserver"]
    m.write("manifests/kube-apiserver.yaml", yaml.safe_dump(m.pod))


def missing_volume(m: Machine) -> None:
    m.pod["spec"]["volumes"].append({"name": "a", "hostPath": {"path": "/gone", "type": "File"}})
    m.write("manifests/kube-apiserver.yaml", yaml.safe_dump(m.pod))


def systemd_cgroups(m: Machine) -> None:
    m.kernel["path", "/sys/fs/cgroup/kubepods.slice"] = "/"


Change = Callable[[Machine], object]
BLOCKED: dict[str, tuple[str, str, Change]] = {
    "expired embedded certificate": ("H003", "kubelet.conf", lambda m: m.embed(m.client(-40))),
    "embedded certificate expires soon": ("H003", "current.pem", lambda m: m.embed(m.client(5, 7))),
    "expired certificate in one-line JSON": (
        "H003",
        "kubelet.conf",
        lambda m: m.write("kubelet.conf", json.dumps(m.embed(m.client(-1)), separators=(",", ":"))),
    ),
    "expired referenced certificate": (
        "H003",
        "old.pem",
        lambda m: m.refer_to(m.write("old.pem", m.client(-1).both)),
    ),
    "rotation is overdue": ("H003", "csr", lambda m: m.rotated.write_text(m.client(5).both)),
    "rotation is off": (
        "H003",
        "current.pem",
        lambda m: (m.rotated.write_text(m.client(5, 7).both), m.flags("--rotate-certificates=0")),
    ),
    "certificate from the future": ("H003", "yet", lambda m: m.embed(m.client(400))),
    "all CAs expired": (
        "H003",
        "bundle.crt",
        lambda m: m.write("pki/bundle.crt", Credential("a", days=-1).certificate),
    ),
    "CA in use expired": ("H003", "bundle.crt", expired_issuer),
    "kubeconfig missing": ("H014", "kubelet.conf", lambda m: m.remove("kubelet.conf")),
    "rotated certificate missing": ("H014", "current.pem", lambda m: m.rotated.unlink()),
    "environment file missing": ("H014", "extra.env", lambda m: m.remove("extra.env")),
    "resolvConf missing": ("H014", "/gone", lambda m: m.configure(resolvConf="/gone/resolv.conf")),
    "config-dir missing": ("H014", "/gone", lambda m: m.flags("--config-dir=/gone")),
    "mounted key missing": ("H014", "pki/server.key", lambda m: m.remove("pki/server.key")),
    "hostPath missing": ("H014", "/gone", missing_volume),
    "self-signed certificate missing": (
        "H014",
        "kubelet.crt",
        lambda m: m.write("pki/kubelet.key", m.ca.key),
    ),
    "kubeconfig is not YAML": ("H014", "kubelet.conf", lambda m: m.write("kubelet.conf", "a: [")),
    "kubeconfig is zeroed": ("H014", "is empty", lambda m: m.write("kubelet.conf", "\0" * 99)),
    "configuration is empty": ("H014", "config.yaml", lambda m: m.write("config.yaml", "")),
    "certificate is empty": ("H014", "current.pem", lambda m: m.rotated.write_text("")),
    "key is truncated": (
        "H014",
        "current.pem",
        lambda m: m.rotated.write_text(m.client().both[:-60]),
    ),
    "mounted file is not YAML": ("H014", "secret.yaml", lambda m: m.write("pki/secret.yaml", "{a")),
    "hostname changed": ("H021", "hostname", lambda m: setattr(m, "hostname", "other")),
    "override changed": ("H021", "extra.env", lambda m: m.flags("--hostname-override=other")),
    "certificate of another node": (
        "H021",
        "node-2",
        lambda m: m.rotated.write_text(m.client(node="node-2").both),
    ),
    "swap": ("H021", "config.yaml", lambda m: m.swap_on()),
    "swap forbidden by a drop-in": (
        "H021",
        "20-local.conf",
        lambda m: (m.swap_on(), m.configure(failSwapOn=False), drop_in(m, failSwapOn=True)),
    ),
    "swap forbidden by a flag": (
        "H021",
        "extra.env",
        lambda m: (m.swap_on(), m.configure(failSwapOn=False), m.flags("--fail-swap-on")),
    ),
    "kernel parameter": (
        "H023",
        "kernel.panic is 0",
        lambda m: (
            m.configure(protectKernelDefaults=True),
            m.kernel.update({("text", "/proc/sys/kernel/panic"): "0\n"}),
        ),
    ),
    "CPU manager policy": (
        "H023",
        "cpu_manager_state",
        lambda m: m.write("cpu_manager_state", '{"policyName":"static"}'),
    ),
    "cgroup driver": ("H023", "cgroupDriver", systemd_cgroups),
    "runtime socket": (
        "H023",
        "dockershim",
        lambda m: m.configure(containerRuntimeEndpoint="unix:///run/dockershim.sock"),
    ),
    "static pod path": ("H023", "staticPodPath", lambda m: m.configure(staticPodPath="pki")),
    "client certificate of another CA": (
        "H025",
        "current.pem",
        lambda m: m.rotated.write_text(Credential("system:node:node-1", Credential("other")).both),
    ),
    "CA of another cluster": ("H025", "kubelet.conf", foreign_ca),
    "shell in the manifest": ("H024", "kube-apiserver.yaml", shell_command),
}
HARMLESS: dict[str, Change] = {
    "unchanged": lambda m: None,
    "valid embedded certificate": lambda m: m.embed(m.client()),
    "short-lived rotated certificate": lambda m: m.rotated.write_text(m.client(5, 7).both),
    "expired certificate with a bootstrap file": lambda m: (m.embed(m.client(-1)), m.bootstrap()),
    "expired certificate without the bootstrap flag": lambda m: (
        m.embed(m.client(-1)),
        m.flags("--bootstrap-kubeconfig="),
    ),
    "expired self-signed serving certificate": lambda m: m.serve(m.client(-9), "kubelet"),
    "expired CA that signed nothing in use": lambda m: m.write(
        "pki/bundle.crt", Credential("kubernetes", days=-200).certificate + m.ca.certificate
    ),
    "hostname in upper case": lambda m: setattr(m, "hostname", "NODE-1"),
    "hostname overridden": lambda m: (
        setattr(m, "hostname", "other"),
        m.flags("--hostname-override node-1"),
    ),
    "swap allowed by the file": lambda m: (m.swap_on(), m.configure(failSwapOn=False)),
    "swap allowed by a flag": lambda m: (m.swap_on(), m.flags("--fail-swap-on=false")),
    "swap allowed by config-dir": lambda m: (m.swap_on(), drop_in(m, failSwapOn=False)),
    "swap allowed by a unit drop-in": lambda m: (
        m.swap_on(),
        m.write("drop-in.conf", '[Service]\nEnvironment="EXTRA=-v=2 \\\n--fail-swap-on=0"\n'),
    ),
    "swap turned off by the unit": lambda m: (
        m.swap_on(),
        m.write("drop-in.conf", "[Service]\nExecStartPre=/sbin/swapoff -a\n"),
    ),
    "cgroup driver from the runtime": lambda m: (
        systemd_cgroups(m),
        setattr(m, "runtime", "containerd://2.1.0"),
    ),
    "comments and block scalars": lambda m: m.write(
        "pki/secret.yaml",
        "# it's \"old\n---\na: \"b # c: \\\" d\" # e\nf: |\n  g: [h\n  it's\ni:\n- '*'\n- {j: k}\n",
    ),
}


@pytest.mark.parametrize("case", BLOCKED)
def test_failed_restart_is_one_blocker_that_names_the_cause(machine: Machine, case: str) -> None:
    code, named, change = BLOCKED[case]
    change(machine)
    (found,) = machine.findings()
    assert (found.code, found.is_blocking) == (f"PAWL-{code}", True)
    assert named in found.sentence()
    assert found.subject.endswith(" on h")


@pytest.mark.parametrize("case", HARMLESS)
def test_harmless_state_has_no_finding(machine: Machine, case: str) -> None:
    HARMLESS[case](machine)
    assert machine.findings() == []


@needs_openssl
def test_key_of_another_certificate_is_a_blocker(machine: Machine) -> None:
    machine.embed(machine.client(), key=machine.client().key)
    machine.write("pki/server.key", machine.ca.key)
    found = machine.findings()
    assert [f.code for f in found if "does not match" in f.message] == ["PAWL-H014"] * 2


def test_missing_tools_cause_no_finding(machine: Machine) -> None:
    for tool in ("openssl", "awk"):
        machine.write(f"bin/{tool}", "#!/bin/sh\nexit 127\n").chmod(0o755)
    assert machine.findings() == []


def test_self_signed_certificate_without_its_key_is_a_warning(machine: Machine) -> None:
    machine.write("pki/kubelet.crt", machine.ca.certificate)
    assert [(f.code, f.is_blocking) for f in machine.findings()] == [("PAWL-H014", False)]


def test_dependence_on_the_bootstrap_token_is_a_warning(machine: Machine) -> None:
    machine.embed(machine.client(-1))
    machine.rotated.unlink()
    machine.bootstrap()
    assert [(f.code, f.is_blocking) for f in machine.findings()] == [("PAWL-H003", False)]


@pytest.mark.parametrize(
    "target",
    [
        replace(UPGRADE, only=("control-plane",)),
        replace(UPGRADE, pool="other"),
    ],
)
def test_kubelet_that_is_not_restarted_causes_warnings(machine: Machine, target: Target) -> None:
    machine.swap_on()
    machine.embed(machine.client(-1))
    assert [f.is_blocking for f in machine.findings(target)] == [False, False]


def test_stopped_component_is_never_kept_from_starting(machine: Machine) -> None:
    machine.swap_on()
    state = machine.state()
    (host,) = state.hosts
    assert "PAWL-H021" in {f.code for f in startup.restart_blockers(host, state, UPGRADE, CONFIG)}
    stopped = replace(host, installed=(Installed(component="kubelet", state="down"),))
    found = startup.restart_blockers(stopped, state, UPGRADE, CONFIG)
    assert "PAWL-H021" not in {f.code for f in found}


def test_audit_log_is_located_through_the_mounts(machine: Machine) -> None:
    assert machine.read().audit_log is None
    machine.api_server_flags("--audit-log-path=/in/audit.log")
    assert machine.read().audit_log == f"{machine.root}/pki/audit.log"
    machine.api_server_flags("--audit-log-path=/var/log/audit.log")
    assert machine.read().audit_log == ""


def test_files_named_in_api_server_configuration_must_exist(machine: Machine) -> None:
    plugins = [
        {"name": "PodSecurity", "path": "security.yaml"},
        {"name": "EventRateLimit", "path": "disabled.yaml"},
        {"name": "ResourceQuota", "path": "overridden.yaml", "configuration": {"kind": "C"}},
    ]
    webhook = {"webhook": {"connectionInfo": {"kubeConfigFile": "/in/webhook.conf"}}}
    machine.write("pki/admission.yaml", yaml.safe_dump({"plugins": plugins}))
    machine.write("pki/authz.yaml", yaml.safe_dump({"authorizers": [{"type": "RBAC"}, webhook]}))
    machine.api_server_flags(
        "--admission-control-config-file=/in/admission.yaml",
        "--authorization-config=/in/authz.yaml",
    )
    assert [(f.code, f.subject) for f in machine.findings() if f.is_blocking] == [
        ("PAWL-H014", f"{machine.root}/pki/{name} on h")
        for name in ("security.yaml", "webhook.conf")
    ]


def test_expired_client_certificate_needs_a_new_kubeconfig(machine: Machine) -> None:
    machine.rotated.write_text(machine.client(-3).both)
    (found,) = machine.findings()
    assert "--client-name system:node:node-1`" in found.remedy


def test_kubelet_certificates_are_facts(machine: Machine) -> None:
    host = machine.read()
    (client,) = (c for c in host.certificates if c.subject == "CN=system:node:node-1")
    assert (client.where, client.component, client.rotated) == (
        str(machine.rotated),
        "kubelet",
        True,
    )
    assert host.api_server_urls == {"kubelet": "https://api:6443"}


def test_only_files_that_the_kubelet_runs_count_as_manifests(machine: Machine) -> None:
    text = yaml.safe_dump(machine.pod)
    for name in ("old/kube-apiserver.yaml", ".kube-apiserver.yaml.swp"):
        machine.write(f"manifests/{name}", text)
    machine.write("manifests/patch.yaml", text.replace("kind: Pod", "kind: Deployment"))
    machine.write("manifests/README", "containers: [\n  name: kube-apiserver\n")
    copy = machine.write("manifests/z.json", json.dumps(machine.pod))
    own = f"{machine.root}/manifests/kube-apiserver.yaml"
    assert machine.read().manifests == {"kube-apiserver": (own, str(copy))}


@pytest.mark.parametrize("form", ["yaml", "json", "block scalar", "comment", "raw key"])
def test_secrets_do_not_leave_the_host(machine: Machine, form: str) -> None:
    client = machine.client()
    document, key = machine.embed(client), encoded(client.key)
    text = yaml.safe_dump(document)
    machine.bootstrap()
    machine.write("manifests/stray.conf", text)
    machine.write("pki/server.crt", client.certificate[:-40] + "\n" + client.key)
    forms = {
        "yaml": text,
        "json": json.dumps(document),
        "block scalar": text.replace(key, f"|\n      {key[:80]}\n      {key[80:]}"),
        "comment": f"{text}# client-key-data: {key}\n# name: {key}\n",
        "raw key": f"name: a\n{client.key}",
    }
    machine.write("kubelet.conf", forms[form])
    machine.read()
    for secret in ("hunter2", "PRIVATE KEY", key[80:120], client.key.splitlines()[1]):
        assert secret not in machine.transcript


def test_inactive_unit_without_flags_is_not_inspected() -> None:
    """A machine image can contain a kube-proxy unit that a control plane host never starts."""
    host = Host(name="h", address="", installed=(Installed(component="kube-proxy", state="down"),))
    files = HostSnapshot()
    inspect(host, LayoutConfig(), files)
    assert not files.take_requests()
