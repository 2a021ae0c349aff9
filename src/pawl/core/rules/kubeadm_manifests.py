"""Finds the flags in static pod manifests that kubeadm would not generate from kubeadm-config.

`kubeadm upgrade` regenerates the manifests, and a joining control plane node gets new ones. Both
contain only the flags that follow from the ConfigMap. Sources: kubeadm 1.24 to 1.37,
`phases/controlplane/manifests.go` and `phases/etcd/local.go`.
tests/conformance/core/adapters/kubeadm/test_kubeadm_manual_flags.py compares this module with the
real kubeadm.
"""

from collections.abc import Iterable

import msgspec

from pawl.core.model.facts import etcd_flags
from pawl.core.model.facts.flags import EMULATED_VERSION, name_of
from pawl.core.model.version import Minor
from pawl.core.model.version_table import (
    KUBEADM_CHOOSES_ETCD_FLAGS_SINCE,
    KUBEADM_NEW_ETCD_FLAGS_ONLY_SINCE,
)


class KubeadmConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of kubeadm's ClusterConfiguration that determine component flags.

    `extra_args` maps each component to its flags. A flag without "=" is merged into kubeadm's own
    value. `etcd_servers` is "" if each API server uses its local etcd member.
    """

    extra_args: dict[str, tuple[str, ...]] = {}
    certificates: str = "/etc/kubernetes/pki"
    cluster_name: str = "kubernetes"
    dns_domain: str = "cluster.local"
    pod_subnet: str = ""
    service_subnet: str = "10.96.0.0/12"
    etcd_servers: str = ""


_GENERATED_FLAGS = {
    "kube-apiserver": """
        --advertise-address --secure-port --etcd-cafile --etcd-certfile --etcd-keyfile
        --allow-privileged=true --authorization-mode=Node,RBAC
        --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth=true
        --client-ca-file={pki}/ca.crt
        --tls-cert-file={pki}/apiserver.crt --tls-private-key-file={pki}/apiserver.key
        --kubelet-client-certificate={pki}/apiserver-kubelet-client.crt
        --kubelet-client-key={pki}/apiserver-kubelet-client.key
        --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
        --proxy-client-cert-file={pki}/front-proxy-client.crt
        --proxy-client-key-file={pki}/front-proxy-client.key
        --requestheader-allowed-names=front-proxy-client
        --requestheader-client-ca-file={pki}/front-proxy-ca.crt
        --requestheader-extra-headers-prefix=X-Remote-Extra-
        --requestheader-group-headers=X-Remote-Group
        --requestheader-username-headers=X-Remote-User
        --service-account-issuer=https://kubernetes.default.svc.{config.dns_domain}
        --service-account-key-file={pki}/sa.pub --service-account-signing-key-file={pki}/sa.key
        --service-cluster-ip-range={config.service_subnet}""",
    "kube-controller-manager": """
        --kubeconfig=/etc/kubernetes/controller-manager.conf
        --authentication-kubeconfig=/etc/kubernetes/controller-manager.conf
        --authorization-kubeconfig=/etc/kubernetes/controller-manager.conf
        --bind-address=127.0.0.1 --leader-elect=true --use-service-account-credentials=true
        --controllers=*,bootstrapsigner,tokencleaner
        --client-ca-file={pki}/ca.crt --root-ca-file={pki}/ca.crt
        --requestheader-client-ca-file={pki}/front-proxy-ca.crt
        --service-account-private-key-file={pki}/sa.key
        --cluster-signing-cert-file={pki}/ca.crt --cluster-signing-key-file={pki}/ca.key
        --cluster-signing-cert-file= --cluster-signing-key-file=
        --cluster-name={config.cluster_name}""",
    "kube-scheduler": """
        --kubeconfig=/etc/kubernetes/scheduler.conf
        --authentication-kubeconfig=/etc/kubernetes/scheduler.conf
        --authorization-kubeconfig=/etc/kubernetes/scheduler.conf
        --bind-address=127.0.0.1 --leader-elect=true""",
    "etcd": """
        --name --data-dir --listen-client-urls --advertise-client-urls --listen-peer-urls
        --initial-advertise-peer-urls --initial-cluster --initial-cluster-state
        --cert-file={pki}/etcd/server.crt --key-file={pki}/etcd/server.key
        --trusted-ca-file={pki}/etcd/ca.crt --client-cert-auth=true
        --peer-cert-file={pki}/etcd/peer.crt --peer-key-file={pki}/etcd/peer.key
        --peer-trusted-ca-file={pki}/etcd/ca.crt --peer-client-cert-auth=true
        --listen-metrics-urls=http://127.0.0.1:2381 --listen-metrics-urls=http://[::1]:2381
        --snapshot-count=10000
        --feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s""",
}
"""The flags that kubeadm generates, by component. A flag without "=" has a per-host value."""
_POD_SUBNET = """
    --allocate-node-cidrs=true --cluster-cidr={config.pod_subnet}
    --service-cluster-ip-range={config.service_subnet}"""
"""The additional controller manager flags for a configuration with a `podSubnet`."""
_LOCAL_ETCD_URLS = ("https://127.0.0.1:2379", "https://[::1]:2379")


def manual_flags(component: str, flags: Iterable[str], config: KubeadmConfig) -> tuple[str, ...]:
    """Return the names of a static pod's flags that kubeadm would drop or set differently.

    `--emulated-version` is ignored, because pawl removes it at the end of the upgrade.
    """
    expected = (
        EMULATED_VERSION,
        *config.extra_args.get(component, ()),
        *_generated_flags(component, config),
    )
    known = {setting for flag in expected for setting in _settings(component, flag)}
    others = (
        name_of(flag)
        for flag in flags
        if name_of(flag) not in known and not known.issuperset(_settings(component, flag))
    )
    return tuple(dict.fromkeys(others))


def versioned_etcd_flags(kubeadm: Minor, etcd: Minor) -> tuple[str, ...]:
    """Return the etcd flags that kubeadm generates and that only some etcd versions accept."""
    flags = (
        "--experimental-initial-corrupt-check=true",
        "--experimental-watch-progress-notify-interval=5s",
    )
    has_new_names = kubeadm >= KUBEADM_NEW_ETCD_FLAGS_ONLY_SINCE or (
        kubeadm >= KUBEADM_CHOOSES_ETCD_FLAGS_SINCE and etcd >= etcd_flags.TRANSITION_MINOR
    )
    return etcd_flags.with_new_names(flags) if has_new_names else flags


def _settings(component: str, flag: str) -> list[str]:
    """Normalize a command-line flag into a list of settings, so that equivalent flags compare as
    equal.

    Feature gates are listed one by one. Old etcd flags are mapped to their new names, because pawl
    writes whichever name a release accepts (`facts.etcd_flags`).
    """
    if component == "etcd":
        (flag,) = etcd_flags.with_new_names((flag,))
    name, _, value = flag.partition("=")
    split = value and name == etcd_flags.GATES
    return [f"{name}={gate}" for gate in value.split(",")] if split else [flag]


def _generated_flags(component: str, config: KubeadmConfig) -> list[str]:
    """Return the flags that kubeadm generates for a component."""
    text = _GENERATED_FLAGS.get(component, "")
    if component == "kube-controller-manager" and config.pod_subnet:
        text += _POD_SUBNET
    servers = (config.etcd_servers,) if config.etcd_servers else _LOCAL_ETCD_URLS
    return [
        *(flag.format(pki=config.certificates, config=config) for flag in text.split()),
        *(f"--etcd-servers={urls}" for urls in servers if component == "kube-apiserver"),
    ]
