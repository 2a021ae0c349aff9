"""Builds the host facts that cluster discovery reads, for several cluster layouts."""

from typing import Any

from msgspec.structs import replace

from pawl.core.model.facts.survey import (
    ApiSurvey,
    Survey,
    SurveyedComponent,
    SurveyedHost,
    SurveyedNode,
)

CONTROL = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
PKI = "/etc/kubernetes/pki"
OWN = "https://127.0.0.1:2379"
EXTERNAL = "https://10.0.0.31:2379,https://10.0.0.32:2379"
HAPROXY = """\
global
	stats socket /run/haproxy/admin.sock mode 660 level admin
frontend api
backend web
	server w-1 10.0.0.21:80
backend apiservers
	server cp-1 10.0.0.11:6443 check
"""


def pod(component: str, *flags: str) -> SurveyedComponent:
    return SurveyedComponent(component=component, flags=flags)


def unit(component: str, start: str = "", *flags: str) -> SurveyedComponent:
    return SurveyedComponent(
        component=component,
        unit=f"{component}.service",
        start=tuple((start or f"/opt/pawl/{component}/current/{component} $FLAGS").split()),
        flags=flags,
    )


KUBELET = unit("kubelet", "/usr/bin/kubelet $KUBELET_KUBEADM_ARGS")
ETCD_POD = pod("etcd", "--data-dir=/var/lib/etcd")


def apiserver(etcd: str, make: Any = pod) -> SurveyedComponent:
    files = {"ca": "etcd/ca.crt", "cert": "apiserver-etcd-client.crt", "key": "client.key"}
    flags = [f"--etcd-{name}file={PKI}/{file}" for name, file in files.items()]
    made: SurveyedComponent = make("kube-apiserver")
    return replace(made, flags=(f"--etcd-servers={etcd}", *flags))


def host(name: str, *components: SurveyedComponent, address: str = "", **more: Any) -> SurveyedHost:
    return SurveyedHost(
        name=name,
        addresses=(address,),
        manifests="/etc/kubernetes/manifests",
        components=components,
        **more,
    )


def cluster(
    planes: tuple[SurveyedComponent, ...],
    more: dict[str, SurveyedHost] | None = None,
    **overrides: Any,
) -> Survey:
    """Return three control plane nodes and a worker behind 10.0.0.10, plus `more` hosts by
    address."""
    named = {f"10.0.0.1{n}": f"cp-{n}" for n in (1, 2, 3)}
    nodes = [SurveyedNode(name=name, address=a, control_plane=True) for a, name in named.items()]
    nodes.append(SurveyedNode(name="w-1", address="10.0.0.21", kubelet="v1.36.0"))
    hosts = {a: host(name, KUBELET, *planes, address=a) for a, name in named.items()}
    hosts["10.0.0.21"] = host("w-1", KUBELET, address="10.0.0.21")
    survey = Survey(
        cluster="kubernetes",
        endpoint="https://10.0.0.10:6443",
        endpoint_addresses=("10.0.0.10",),
        api=ApiSurvey(nodes=tuple(nodes), servers=tuple(f"{a}:6443" for a in named)),
        hosts=hosts | (more or {}),
    )
    return replace(survey, **overrides)


BALANCER = {"10.0.0.10": host("lb", address="10.0.0.10", balancer=HAPROXY,
                              balancer_file="/etc/haproxy/haproxy.cfg", socat=True)}  # fmt: skip
STACKED = (apiserver(OWN), *map(pod, CONTROL[1:]), ETCD_POD)


def own_layout() -> Survey:
    """Return the lab layout: systemd units, with etcd and control plane hosts that are not
    nodes."""
    planes = {
        f"10.0.0.1{n}": host(
            f"cp-{n}", apiserver(EXTERNAL, unit), *map(unit, CONTROL[1:]), address=f"10.0.0.1{n}"
        )
        for n in (1, 2)
    }
    etcd = unit("etcd", "", "--data-dir=/var/lib/etcd")
    members = {f"10.0.0.3{n}": host(f"etcd-{n}", etcd, address=f"10.0.0.3{n}") for n in (1, 2)}
    worker = host("w-1", unit("kubelet"), unit("kube-proxy"), address="10.0.0.21")
    return cluster(
        (),
        api=ApiSurvey(
            nodes=(SurveyedNode(name="w-1", address="10.0.0.21"),),
            servers=("10.0.0.11:6443", "10.0.0.12:6443"),
        ),
        hosts={**planes, **members, "10.0.0.21": worker, **BALANCER},
    )


KUBESPRAY_ETCD = replace(unit("etcd", "/usr/local/bin/etcd"), flags=("--data-dir=/srv",))
KUBESPRAY_KUBELET = unit(
    "kubelet",
    "/usr/local/bin/kubelet $KUBE_LOG_LEVEL $KUBELET_ADDRESS $KUBELET_ARGS",
)


def kubespray() -> Survey:
    """Return a kubespray cluster: etcd units on the control plane nodes, and no packages."""
    local_etcd = EXTERNAL.replace("10.0.0.3", "10.0.0.1")
    survey = cluster((apiserver(local_etcd), *map(pod, CONTROL[1:]), KUBESPRAY_ETCD), BALANCER)
    hosts = {
        a: replace(
            h, components=tuple(KUBESPRAY_KUBELET if p == KUBELET else p for p in h.components)
        )
        for a, h in survey.hosts.items()
    }
    return replace(survey, hosts=hosts)
