"""Inspect the files that the components on a host need at startup, and add the results to the
host's observed state."""

from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from pawl.core.adapters.hosts.connection import Connections
from pawl.core.adapters.hosts.credential_cache import CredentialCache
from pawl.core.adapters.hosts.runtimes.manifest import Manifest, ManifestError
from pawl.core.adapters.hosts.snapshot import EMPTY, File, HostSnapshot, Request, evaluate
from pawl.core.adapters.hosts.startup import boot, kubelet, renewable, stored, trust
from pawl.core.adapters.hosts.startup.credentials import Inspector, certificate_facts, relative_to
from pawl.core.adapters.hosts.startup.launch import Launch, from_flags, of_pod, of_unit
from pawl.core.formats.host_config.static_pod import to_host_path
from pawl.core.model.facts.cluster import Host, Installed
from pawl.core.model.facts.startup import ApiServerTrust
from pawl.core.model.settings.layout import CONTAINERD, LayoutConfig
from pawl.core.model.text import single_line

ADMIN_KUBECONFIG = "/etc/kubernetes/admin.conf"
_CLIENTS = ("kubelet", "kube-controller-manager", "kube-scheduler")
"""The components for which pawl records the URL of the API server that they connect to, in
`Host.api_server_urls`."""

_CA_SUFFIXES = ("ca-file", "cafile", "certificate-authority")
_KEY_SUFFIXES = {"cert-file": "key-file", "certfile": "keyfile", "client-certificate": "client-key"}
"""Maps the suffix of a certificate flag to the suffix of the matching private key flag."""
_NONESSENTIAL = ("kubelet-client-certificate", "proxy-client-cert-file", "tls-sni-cert-key")
"""Certificates whose expiry breaks a feature, such as `kubectl logs`, but stops no component."""
_PRIVATE_KEYS = ("service-account-signing-key-file", "service-account-private-key-file")
_YAML_FILES = (
    "admission-control-config-file",
    "audit-policy-file",
    "authentication-config",
    "authorization-config",
    "egress-selector-config-file",
    "encryption-provider-config",
    "tracing-config-file",
)
_OTHER_FILES = ("token-auth-file", "cloud-config", "authorization-policy-file")
_DEFAULT_PLUGINS = (
    "MutatingAdmissionWebhook",
    "PodSecurity",
    "ResourceQuota",
    "ValidatingAdmissionWebhook",
)
"""Admission plugins that take a configuration file and are enabled by default."""


async def read(
    connections: Connections,
    host: Host,
    layout: LayoutConfig,
    timeout: float,
    expected: list[Request],
    cache: CredentialCache,
) -> tuple[Host, dict[str, set[str]]]:
    """Read the files that a host's components need at startup. See `evaluate` for the last
    two arguments.

    Returns:
        The host's state with the certificates, manifests and problems that were found, and the
            paths of each component's files.

    Raises:
        Unreachable: The host did not respond, or its output is malformed.
    """
    state = await stored.read(connections, host, layout, timeout)
    needed: dict[str, set[str]] = {}
    check = partial(inspect, host, layout, state=state, needed=needed)
    # The host runs openssl for each key, which takes longer than a poll on a busy host.
    return await evaluate(connections, host.name, check, 3 * timeout, expected, cache), needed


def inspect(
    host: Host,
    layout: LayoutConfig,
    files: HostSnapshot,
    state: stored.StoredState | None = None,
    needed: dict[str, set[str]] | None = None,
) -> Host:
    """Check the startup files that have been read from a host so far, and return the host's state
    with the results. Any other files that the check needs are queued to be read. The host's boot
    configuration is checked too if `state` is given. `needed` receives each component's files."""
    settings = None
    inspectors, identity, api_trust, audit_log = [], None, None, None
    has_pods = any(installed.pod for installed in host.installed)
    for installed in host.installed:
        # An inactive unit without flags is unused, such as kube-proxy on a host without a kubelet.
        if installed.component in ("kubectl", CONTAINERD) or not (
            installed.flags or installed.up or installed.stopped_by_pawl
        ):
            continue
        inspector = Inspector(installed.component, files)
        inspectors.append(inspector)
        launch = _launch(inspector, installed, layout)
        if installed.component == "kubelet":
            manifests = layout.manifests if has_pods else ""
            identity = kubelet.inspect(inspector, launch, host.hostname, manifests)
            settings = kubelet.Settings(inspector, launch) if identity else None
        else:
            _check_flags(inspector, launch)
        if installed.component == "kube-apiserver":
            api_trust = _api_server_trust(inspector, launch)
            _check_nested_files(inspector, launch)
            if inspector.mounts is not None and launch.text("audit-log-path").startswith("/"):
                audit_log = single_line(
                    to_host_path(launch.text("audit-log-path"), inspector.mounts)
                )
    if host.component("kube-apiserver").pod:
        inspectors.append(Inspector("kubeadm", files))
        inspectors[-1].kubeconfig(ADMIN_KUBECONFIG)
        renewable.mark(inspectors, inspectors[-1])
    if needed is not None:
        needed |= {each.component: each.paths for each in inspectors}
    problems = dict.fromkeys(problem for each in inspectors for problem in each.problems)
    missing = [p for p in problems if p.kind == "missing" and not p.warning]
    host = replace(
        host,
        certificates=certificate_facts(inspectors),
        api_server_urls={
            each.component: single_line(each.server)
            for each in inspectors
            if each.component in _CLIENTS and each.server is not None
        },
        manifests=_manifests(files, layout.manifests) if has_pods else {},
        # The first component that needs a file is named, and etcd and the API server come first.
        missing={problem.path: problem.component for problem in reversed(missing)},
        startup_problems=tuple(problem for problem in problems if problem not in missing),
        kubelet_identity=identity,
        api_server_trust=api_trust,
        audit_log=audit_log,
    )
    if state is None:
        return host
    settings = settings if settings and settings.complete else None
    return replace(
        host,
        awaits_reboot={"yes": True, "no": False}.get(state.text("pending-reboot")),
        reboots_itself=bool(state.text("automatic-reboot")),
        boot_problems=boot.problems(state, host, layout, files, settings),
        has_v2_data=bool(state.text("v2-store")),
    )


def _launch(inspector: Inspector, installed: Installed, layout: LayoutConfig) -> Launch:
    where = layout.manifest_of(installed.component) or installed.flags_file
    if installed.pod:
        manifest = inspector.files.get("text", where)
        if manifest.status == "missing":  # pawl has stopped the pod; see guard.sh
            manifest = inspector.files.get(
                "text", f"{layout.epoch_file}.stopped/{installed.component}/pod.yaml"
            )
        inspector.paths.add(where)
        _check_rewrite(inspector, manifest)
        launch = of_pod(inspector, manifest)
    if installed.settings is not None:  # etcd's paths are already translated to the host
        inspector.mounts = None
        flags = (f"{name}={path}" for name, path in installed.settings.files.items())
        return from_flags(installed.component, flags, where)
    return launch if installed.pod else of_unit(inspector, layout.unit_of(installed.component))


def _check_rewrite(inspector: Inspector, file: File) -> None:
    with suppress(ManifestError):  # an unreadable manifest has no version, which is PAWL-H018
        if file.ok and (reason := Manifest(file.text, inspector.component).rewrite_blocker()):
            inspector.report("manifest", file.path, reason)


def _check_flags(inspector: Inspector, launch: Launch) -> None:
    """Check the files that the flags of etcd, kube-proxy or a control plane component refer to."""
    kubeconfig = launch.text("kubeconfig")
    if config := launch.text("config"):  # it overrides --kubeconfig
        document = inspector.document("text", config).document
        kubeconfig = document.text("clientConnection", "kubeconfig")
    if kubeconfig:
        inspector.server = inspector.kubeconfig(kubeconfig).server
    for name, values in launch.values.items():
        path = values[-1].text
        if name.endswith(("-kubeconfig", "webhook-config-file")):
            inspector.kubeconfig(path)
        elif name.endswith(_CA_SUFFIXES):
            inspector.bundle(inspector.read("pem", path))
        elif name in _YAML_FILES:
            inspector.document("yaml", path)
        elif name in _PRIVATE_KEYS:
            inspector.private_key(inspector.read("pem", path))
        elif name == "tls-sni-cert-key":
            for value in values:
                certificate, _, key = value.text.partition(":")[0].partition(",")
                _check_pair(inspector, name, certificate, key)
        elif name.endswith(tuple(_KEY_SUFFIXES)):
            _check_pair(inspector, name, path, launch.text(_key_flag(name)))
        elif name == "service-account-key-file":
            for value in values:
                inspector.read("path", value.text)
        elif name in _OTHER_FILES or name.endswith(("key-file", "keyfile", "crl-file")):
            inspector.read("path", path)


def _check_nested_files(inspector: Inspector, launch: Launch) -> None:
    """Check the files that the API server's admission and authorization configurations name."""

    def plugins(flag: str) -> set[str]:
        return {name for value in launch.values.get(flag, ()) for name in value.text.split(",")}

    enabled = {*_DEFAULT_PLUGINS} - plugins("disable-admission-plugins")
    enabled |= plugins("enable-admission-plugins")
    admission = launch.text("admission-control-config-file")
    for plugin in (inspector.read("text", admission).document.get("plugins") or EMPTY).items():
        # An embedded configuration takes precedence over the path.
        if plugin.text("name") in enabled and plugin.get("configuration") is None:
            inspector.read("path", relative_to(admission, plugin.text("path")))
    authorization = inspector.read("text", launch.text("authorization-config")).document
    for authorizer in (authorization.get("authorizers") or EMPTY).items():
        inspector.kubeconfig(authorizer.text("webhook", "connectionInfo", "kubeConfigFile"))


def _api_server_trust(inspector: Inspector, launch: Launch) -> ApiServerTrust:
    client_ca = inspector.read("pem", launch.text("client-ca-file")).path
    cas = next((bundle for where, bundle in inspector.bundles if where == client_ca), ())
    sni = [value.text.partition(",")[0] for value in launch.values.get("tls-sni-cert-key", ())]
    paths = {inspector.read("pem", path).path for path in (launch.text("tls-cert-file"), *sni)}
    serving = [leaf for leaf in inspector.leaves if leaf.where in paths]
    complete = paths == {leaf.where for leaf in serving}
    return ApiServerTrust(
        client_cas=tuple(map(trust.authority, cas)),
        serving_anchors=trust.serving_anchors(inspector, serving) if complete else (),
    )


def _key_flag(name: str) -> str:
    if name == "tls-cert-file":
        return "tls-private-key-file"
    suffix = next(suffix for suffix in _KEY_SUFFIXES if name.endswith(suffix))
    return name.removesuffix(suffix) + _KEY_SUFFIXES[suffix]


def _check_pair(inspector: Inspector, flag: str, certificate: str, key: str) -> None:
    serves_metrics = flag == "tls-cert-file" and inspector.component != "kube-apiserver"
    inspector.pair(
        inspector.read("pem", certificate),
        inspector.read("pem", key),
        "degraded" if serves_metrics or flag in _NONESSENTIAL else "fatal",
    )


def _manifests(files: HostSnapshot, directory: str) -> dict[str, tuple[str, ...]]:
    """Return the files that the kubelet runs as pods, by pod name.

    The kubelet skips directories, dot files and anything that is not a Pod
    (pkg/kubelet/config/file.go). A pod outside kube-system is named with its namespace.
    """
    found: dict[str, tuple[str, ...]] = {}
    for path in files.get("manifests", directory).text.splitlines():
        pod = files.get("text", path).document
        name, namespace = pod.text("metadata", "name"), pod.text("metadata", "namespace")
        if name and pod.text("kind") == "Pod":
            key = single_line(
                name if namespace == "kube-system" else f"{namespace or 'default'}/{name}"
            )
            found[key] = (*found.get(key, ()), single_line(path))
    return found
