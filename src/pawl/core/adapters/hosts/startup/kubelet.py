"""Check the files and host settings that a kubelet needs in order to start.

Sources in kubernetes/kubernetes: cmd/kubelet/app/server.go (configuration and TLS),
pkg/kubelet/certificate/bootstrap/bootstrap.go (credentials) and
pkg/kubelet/cm/container_manager_linux.go (swap and kernel parameters).
"""

import posixpath
import re

from cryptography.x509.oid import NameOID
from msgspec.structs import replace

from pawl.core.adapters.hosts.snapshot import File
from pawl.core.adapters.hosts.startup import trust
from pawl.core.adapters.hosts.startup.credentials import Inspector, Kubeconfig, relative_to
from pawl.core.adapters.hosts.startup.launch import Launch, Value
from pawl.core.model.facts.startup import KubeletIdentity
from pawl.core.model.text import single_line

_NODE_USER = "system:node:"
KERNEL_DEFAULTS = {
    "vm.overcommit_memory": "1",
    "vm.panic_on_oom": "0",
    "kernel.panic": "10",
    "kernel.panic_on_oops": "1",
    "kernel.keys.root_maxkeys": "1000000",
    "kernel.keys.root_maxbytes": "25000000",
}
_RUNTIME_SOCKETS = ("/run/containerd/containerd.sock", "/run/crio/crio.sock")
_POD_CGROUPS = {"systemd": "kubepods.slice", "cgroupfs": "kubepods"}
_POLICY = re.compile(r'policyName\\?":\s*\\?"(\w+)')


class Settings:
    """A kubelet's settings. Flags override `--config-dir`, which overrides `--config`.

    Attributes:
        complete: Whether all configuration files were read, so that defaults can be trusted.
    """

    def __init__(self, inspector: Inspector, launch: Launch) -> None:
        self.launch = launch
        self._files: list[File] = []
        self.complete = True
        if path := launch.text("config"):
            self._add(inspector, path)
        if directory := launch.text("config-dir"):
            listing = inspector.read("drop-ins", directory)
            self.complete &= listing.ok
            paths = map(posixpath.normpath, listing.text.splitlines())
            for path in sorted(paths, key=lambda p: p.split("/")):
                self._add(inspector, path)

    def _add(self, inspector: Inspector, path: str) -> None:
        file = inspector.document("text", path)
        kind, group = file.document.text("kind"), file.document.text("apiVersion")
        if not file.ok or file.yaml_error:
            self.complete = False
        elif kind != "KubeletConfiguration" or not group.startswith("kubelet.config.k8s.io/"):
            inspector.report(
                "invalid", path, "lacks the apiVersion and kind of a KubeletConfiguration"
            )
        self._files.append(file)

    def get(self, flag: str, field: str, default: str = "") -> Value:
        """Return the effective value of a kubelet setting, given its command-line flag and its
        dotted field name in the configuration file."""
        if value := self.launch.get(flag):
            return value
        for file in reversed(self._files):
            if node := file.document.get(*field.split(".")):
                return Value(node.value if isinstance(node.value, str) else default, file.path)
        flags = self.launch.get("kubeconfig") or Value()
        return Value(default, self.launch.text("config") or flags.where)

    @property
    def forbids_swap(self) -> bool:
        is_set = self.get("fail-swap-on", "failSwapOn", "true").enabled
        return is_set and "swapoff" not in self.launch.pre_start

    @property
    def protects_kernel_defaults(self) -> bool:
        is_set = self.get("protect-kernel-defaults", "protectKernelDefaults").enabled
        return is_set and "sysctl" not in self.launch.pre_start

    @property
    def root_dir(self) -> str:
        return self.launch.text("root-dir") or "/var/lib/kubelet"

    def path(self, flag: str, field: str) -> str:
        """Return a kubelet setting that holds a path. A path in a configuration file can be
        relative to the `--config` file."""
        text = self.get(flag, field).text
        return text if self.launch.get(flag) else relative_to(self.launch.text("config"), text)


def inspect(
    inspector: Inspector, launch: Launch, hostname: str, manifests: str
) -> KubeletIdentity | None:
    """Record the problems that would affect a kubelet's next start in `inspector`, and return the
    node name and credentials that the kubelet would use.

    Args:
        manifests: The directory of the host's control plane pods; "" if it has none.
    """
    if not launch.text("kubeconfig"):
        return None  # a registered kubelet has this flag, so the real flags are not known
    settings = Settings(inspector, launch)
    credentials = _check_client_credentials(inspector, settings)
    _check_referenced_files(inspector, settings)
    if settings.complete:
        _check_swap(inspector, settings)
        _check_kernel_defaults(inspector, settings)
        _check_checkpoints(inspector, settings)
        _check_cgroup_driver(inspector, settings)
        _check_runtime_socket(inspector, settings)
        _check_static_pod_path(inspector, settings, manifests)
    return _identity(inspector, launch, hostname, credentials)


def _cert_dir(launch: Launch) -> str:
    return posixpath.normpath(launch.text("cert-dir") or "/var/lib/kubelet/pki")


def _check_client_credentials(inspector: Inspector, settings: Settings) -> Kubeconfig:
    """Check the kubelet's kubeconfig, bootstrap kubeconfig and rotated client certificate, and
    return the credentials that the kubelet will use.

    With `--bootstrap-kubeconfig`, the kubelet requires a valid kubeconfig or else the bootstrap
    file, even if it has a valid rotated certificate. kubeadm deletes the bootstrap file.
    """
    launch, files = settings.launch, inspector.files
    rotates = settings.get("rotate-certificates", "rotateCertificates").enabled
    store = files.get("pem", f"{_cert_dir(launch)}/kubelet-client-current.pem")
    current = inspector.pair(store, store) if rotates and store.ok else None
    if current:
        current.rotated = True

    bootstrap = Inspector(inspector.component, files)
    bootstrap.kubeconfig(bootstrap_path := launch.text("bootstrap-kubeconfig"))
    can_bootstrap = bool(bootstrap_path) and not bootstrap.problems

    own = Inspector(inspector.component, files)
    path = launch.text("kubeconfig")
    kubeconfig = own.kubeconfig(path)
    inspector.server = kubeconfig.server
    inspector.bundles += own.bundles
    if not can_bootstrap:
        inspector.problems += own.problems
    elif not current:
        effect = "the kubelet starts again only if its bootstrap credentials are valid"
        inspector.problems += [replace(problem, warning=effect) for problem in own.problems]

    client = kubeconfig.client
    if client and current and client.where != path and client.chain[0] == current.chain[0]:
        client = None  # the kubeconfig refers to the rotated certificate
    if client:
        inspector.leaves.append(client)
        if current and (can_bootstrap or not bootstrap_path):
            client.expiry = "harmless"
    effective = current or client
    if effective and can_bootstrap:
        effective.expiry = "degraded"  # only the API server knows whether the token is still valid
    return Kubeconfig(kubeconfig.server, effective, kubeconfig.cas)


def _check_referenced_files(inspector: Inspector, settings: Settings) -> None:
    launch, files = settings.launch, inspector.files
    client_ca = settings.path("client-ca-file", "authentication.x509.clientCAFile")
    inspector.bundle(inspector.read("pem", client_ca))
    inspector.read("path", settings.path("resolv-conf", "resolvConf"))
    inspector.read("path", launch.text("image-credential-provider-config"))
    inspector.read("path", launch.text("image-credential-provider-bin-dir"))

    # The kubelet starts with an expired serving certificate, but not with a broken one.
    if certificate := settings.path("tls-cert-file", "tlsCertFile"):
        key = settings.path("tls-private-key-file", "tlsPrivateKeyFile")
        inspector.pair(inspector.read("pem", certificate), inspector.read("pem", key), "degraded")
    elif settings.get("rotate-server-certificates", "serverTLSBootstrap").enabled:
        store = files.get("pem", f"{_cert_dir(launch)}/kubelet-server-current.pem")
        if serving := inspector.pair(store, store, "degraded"):
            serving.rotated = True
    elif settings.complete:
        _check_self_signed_pair(inspector, f"{_cert_dir(launch)}/kubelet")


def _check_self_signed_pair(inspector: Inspector, stem: str) -> None:
    """Check the kubelet's self-signed serving certificate and its key. The kubelet generates them
    only if both files are absent."""
    certificate, key = (inspector.files.get("pem", f"{stem}.{end}") for end in ("crt", "key"))
    if key.ok:
        inspector.read("pem", certificate.path)
    elif certificate.ok and key.status == "missing":
        effect = "the kubelet starts again only if kubelet.crt is removed too"
        inspector.report("missing", key.path, "does not exist", effect)
    inspector.pair(certificate, key, "harmless")


def _check_swap(inspector: Inspector, settings: Settings) -> None:
    setting = settings.get("fail-swap-on", "failSwapOn", "true")
    if not settings.forbids_swap:
        return
    rows = inspector.files.get("text", "/proc/swaps").text.strip().splitlines()[1:]
    if devices := ", ".join(row.split()[0] for row in rows if row.strip()):
        inspector.report("swap", setting.where, f"swap is on ({devices}) and failSwapOn is true")


def _check_kernel_defaults(inspector: Inspector, settings: Settings) -> None:
    setting = settings.get("protect-kernel-defaults", "protectKernelDefaults")
    if not settings.protects_kernel_defaults:
        return
    different = []
    for name, required in KERNEL_DEFAULTS.items():
        actual = inspector.files.get("text", f"/proc/sys/{name.replace('.', '/')}").text.strip()
        if actual not in ("", required):
            different.append(f"{name} is {actual} instead of {required}")
    if different:
        detail = f"protectKernelDefaults is true, but {', '.join(different)}"
        inspector.report("kernel-defaults", setting.where, detail)


def _check_checkpoints(inspector: Inspector, settings: Settings) -> None:
    """Report a CPU or memory manager policy that differs from the kubelet's saved state."""
    for manager in ("cpu", "memory"):
        name, field = f"{manager}_manager_state", f"{manager}ManagerPolicy"
        policy = settings.get(f"{manager}-manager-policy", field).text or "none"
        state = inspector.files.get("text", posixpath.join(settings.root_dir, name))
        saved = _POLICY.search(state.text)
        if saved and saved[1].lower() != policy.lower() and name not in settings.launch.pre_start:
            detail = f"{field} is {policy}, but the state file was written for {saved[1]}"
            inspector.report("checkpoint", state.path, detail)


def _check_cgroup_driver(inspector: Inspector, settings: Settings) -> None:
    """Report a cgroup driver that differs from the one that the running pods were created with."""
    setting = settings.get("cgroup-driver", "cgroupDriver", "cgroupfs")
    in_use = {
        driver
        for driver, name in _POD_CGROUPS.items()
        for root in ("/sys/fs/cgroup", "/sys/fs/cgroup/memory")
        if inspector.files.get("path", f"{root}/{name}").ok
    }
    if len(in_use) == 1 and setting.text not in in_use:
        detail = f"cgroupDriver is {setting.text}, but the running pods use {in_use.pop()}"
        inspector.report("cgroup-driver", setting.where, detail)


def _check_runtime_socket(inspector: Inspector, settings: Settings) -> None:
    setting = settings.get("container-runtime-endpoint", "containerRuntimeEndpoint")
    socket = setting.text.removeprefix("unix://")
    if inspector.files.get("path", socket).status != "missing":
        return
    # If no runtime is listening at all, it is restarting or down, which the node's status shows.
    standard = socket.removeprefix("/var") in _RUNTIME_SOCKETS
    if not standard or any(inspector.files.get("path", path).ok for path in _RUNTIME_SOCKETS):
        detail = f"containerRuntimeEndpoint is {socket}, which does not exist"
        inspector.report("runtime-socket", setting.where, detail)


def _check_static_pod_path(inspector: Inspector, settings: Settings, manifests: str) -> None:
    path = settings.path("pod-manifest-path", "staticPodPath")
    if not manifests or path == manifests:
        return
    configured, actual = inspector.files.get("path", path), inspector.files.get("path", manifests)
    known = not path or configured.status != "unknown"
    if known and actual.ok and configured.text != actual.text:
        detail = f"staticPodPath is {path or 'not set'}, but the control plane is in {manifests}"
        where = settings.get("pod-manifest-path", "staticPodPath").where
        inspector.report("static-pod-path", where, detail)


def _identity(
    inspector: Inspector, launch: Launch, hostname: str, credentials: Kubeconfig
) -> KubeletIdentity:
    client = credentials.client
    override = launch.get("hostname-override") or Value()
    name = (override.text or hostname).strip().lower()
    # An in-tree cloud provider chooses the name itself, and systemd expands $ and %.
    if launch.text("cloud-provider") not in ("", "external") or {"$", "%"} & set(name):
        name = ""
    names = client.chain[0].subject.get_attributes_for_oid(NameOID.COMMON_NAME) if client else []
    user = str(names[0].value) if names else ""
    return KubeletIdentity(
        node_name=single_line(name),
        override_file=single_line(override.where) if override.text else "",
        certificate_node=single_line(user.removeprefix(_NODE_USER))
        if user.startswith(_NODE_USER)
        else "",
        certificate_file=single_line(client.where) if client else "",
        unknown_issuers=trust.unknown_issuers(inspector, client) if client else (),
        kubeconfig=single_line(launch.text("kubeconfig")),
        # Without a client certificate, a load balancer may terminate TLS with its own certificate.
        server_cas=tuple(map(trust.fingerprint, credentials.cas)) if client else (),
    )
