"""A control-plane machine: API server, controller-manager and scheduler, each its own unit.

Controller-manager and scheduler talk to the API server of their own machine only, so that a
machine is upgraded as one: they never speak to an API server older than themselves (skew policy).
"""

import base64
import hashlib

from lab.machines.cloudinit import File, Files, Seed
from pawl.core.model.version_table import WATCH_TERMINATION_SINCE
from pawl.core.rules.graceful_stop import WATCHES

_PKI = "/etc/kubernetes/pki"

AUDIT_POLICY = """\
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: None
    nonResourceURLs: ["/readyz*", "/livez*", "/healthz*"]
  - level: Metadata
"""


def render(seed: Seed, files: Files) -> None:
    _certificates(seed, files)
    _api_server(seed, files)
    _controller(seed, files, "kube-scheduler")
    network = seed.lab.network
    _controller(
        seed,
        files,
        "kube-controller-manager",
        "--use-service-account-credentials=true",
        f"--root-ca-file={_PKI}/ca.crt",
        f"--service-account-private-key-file={_PKI}/sa.key",
        f"--cluster-signing-cert-file={_PKI}/ca.crt",
        f"--cluster-signing-key-file={_PKI}/ca.key",
        f"--cluster-cidr={network.pods}",
        f"--service-cluster-ip-range={network.services}",
        # Each machine knows its pod range from its slot (lab/machines/addressing.py).
        "--allocate-node-cidrs=false",
    )
    files.enable("kube-apiserver.service")


def _certificates(seed: Seed, files: Files) -> None:
    pki, network = seed.pki, seed.lab.network
    for authority in ("ca", "etcd-ca", "front-proxy-ca"):
        files[f"{_PKI}/{authority}.crt"] = File(pki.ca(authority))
    # The controller-manager signs certificate requests of the cluster.
    files[f"{_PKI}/ca.key"] = File(pki.ca_key("ca"), 0o600)
    public, private = pki.service_account_key()
    files[f"{_PKI}/sa.pub"] = File(public)
    files[f"{_PKI}/sa.key"] = File(private, 0o600)
    name = seed.machine.name
    # A template's certificate is issued before the addresses of its machines are known.
    own = () if seed.lab.layout == "immutable" else (name, seed.address())
    hosts = (
        *own, "lb", str(network.load_balancer), str(network.api_service),
        "127.0.0.1", "localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
    )  # fmt: skip
    files.pair(
        f"{_PKI}/apiserver",
        pki.pair(f"apiserver-{name}", "ca", "kube-apiserver", hosts=hosts, client=False),
    )
    for client, authority, user in (
        ("apiserver-etcd-client", "etcd-ca", "kube-apiserver-etcd-client"),
        ("apiserver-kubelet-client", "ca", "kube-apiserver-kubelet-client"),
        ("front-proxy-client", "front-proxy-ca", "front-proxy-client"),
    ):
        files.pair(f"{_PKI}/{client}", pki.pair(client, authority, user))


def _api_server(seed: Seed, files: Files) -> None:
    files.text("/etc/kubernetes/audit-policy.yaml", AUDIT_POLICY)
    if seed.lab.encryption:
        files.text("/etc/kubernetes/encryption.yaml", encryption_config(seed), 0o600)
    etcd = [seed.machine] if seed.machine.stacked else seed.with_etcd()
    flags = [
        f"--advertise-address={seed.address()}",
        f"--secure-port={seed.lab.api_port}",
        f"--etcd-servers={','.join(f'https://{seed.address(m)}:2379' for m in etcd)}",
        f"--etcd-cafile={_PKI}/etcd-ca.crt",
        f"--etcd-certfile={_PKI}/apiserver-etcd-client.crt",
        f"--etcd-keyfile={_PKI}/apiserver-etcd-client.key",
        f"--client-ca-file={_PKI}/ca.crt",
        f"--tls-cert-file={_PKI}/apiserver.crt",
        f"--tls-private-key-file={_PKI}/apiserver.key",
        f"--kubelet-certificate-authority={_PKI}/ca.crt",
        f"--kubelet-client-certificate={_PKI}/apiserver-kubelet-client.crt",
        f"--kubelet-client-key={_PKI}/apiserver-kubelet-client.key",
        "--kubelet-preferred-address-types=InternalIP,Hostname",
        "--service-account-issuer=https://kubernetes.default.svc",
        f"--service-account-key-file={_PKI}/sa.pub",
        f"--service-account-signing-key-file={_PKI}/sa.key",
        f"--service-cluster-ip-range={seed.lab.network.services}",
        "--authorization-mode=Node,RBAC",
        "--enable-admission-plugins=NodeRestriction",
        f"--requestheader-client-ca-file={_PKI}/front-proxy-ca.crt",
        "--requestheader-allowed-names=front-proxy-client",
        "--requestheader-extra-headers-prefix=X-Remote-Extra-",
        "--requestheader-group-headers=X-Remote-Group",
        "--requestheader-username-headers=X-Remote-User",
        f"--proxy-client-cert-file={_PKI}/front-proxy-client.crt",
        f"--proxy-client-key-file={_PKI}/front-proxy-client.key",
        "--audit-policy-file=/etc/kubernetes/audit-policy.yaml",
        "--audit-log-path=/var/log/kubernetes/audit.log",
        "--audit-log-maxsize=32",
        "--audit-log-maxbackup=2",
        "--profiling=false",
        # After SIGTERM, the API server serves requests for 5 s, then closes watches and sends
        # GOAWAY on persistent connections. Without `WATCHES`, it waits 60 s for watches.
        # --shutdown-send-retry-after is not set, because its 429 makes a client wait 5 s, whereas
        # after a GOAWAY the client retries at once through the load balancer.
        "--shutdown-delay-duration=5s",
    ]
    if seed.minor >= WATCH_TERMINATION_SINCE:
        flags.append(f"{WATCHES}=2s")
    if seed.lab.encryption:
        flags.append("--encryption-provider-config=/etc/kubernetes/encryption.yaml")
    files.flags(seed, "kube-apiserver", flags)
    files.text("/var/log/kubernetes/.keep", "")


def encryption_config(seed: Seed) -> str:
    """Return an EncryptionConfiguration that encrypts Secrets."""
    # Secretbox key of 32 bytes, derived from the lab's service account key so that all API
    # servers of the lab agree and nothing more must be stored.
    key = hashlib.sha256(b"encryption " + seed.pki.service_account_key()[1]).digest()
    return (
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n"
        "  - resources: [secrets]\n    providers:\n      - secretbox:\n          keys:\n"
        f"            - name: lab\n              secret: {base64.b64encode(key).decode()}\n"
        "      - identity: {}\n"
    )


def _controller(seed: Seed, files: Files, component: str, *flags: str) -> None:
    """Add the files for the controller-manager or scheduler, with its specific `flags`."""
    user, own = f"system:{component}", f"/etc/kubernetes/{component}.kubeconfig"
    name, address = seed.machine.name, seed.address()
    server = seed.api if seed.lab.layout == "immutable" else f"https://{address}:6443"
    files.kubeconfig(seed, own, component, user, server=server)
    hosts = (name, address, "127.0.0.1", "localhost")
    serving = f"{component}-serving"
    pair = seed.pki.pair(f"{serving}-{name}", "ca", component, hosts=hosts, client=False)
    files.pair(f"{_PKI}/{serving}", pair)
    files.flags(
        seed,
        component,
        [
            f"--kubeconfig={own}",
            f"--authentication-kubeconfig={own}",
            f"--authorization-kubeconfig={own}",
            f"--client-ca-file={_PKI}/ca.crt",
            f"--requestheader-client-ca-file={_PKI}/front-proxy-ca.crt",
            f"--tls-cert-file={_PKI}/{serving}.crt",
            f"--tls-private-key-file={_PKI}/{serving}.key",
            "--leader-elect=true",
            *flags,
            "--profiling=false",
        ],
    )
    files.enable(f"{component}.service")
