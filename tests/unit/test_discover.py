"""What is seen of a cluster becomes a pawl.yaml, or a reason why pawl cannot upgrade it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml
from msgspec.structs import replace

from pawl.app.discovery.balancer import endpoint_of
from pawl.app.discovery.draft import draft_config
from pawl.app.discovery.owners import OWNERS, detect_managing_tool
from pawl.core.adapters.config import semantics, structure
from pawl.core.adapters.config.draft import render_config
from pawl.core.adapters.kube.survey import control_plane_endpoint
from pawl.core.model.errors import Refused, Unreachable
from pawl.core.model.facts.survey import (
    ApiSurvey,
    Survey,
    SurveyedComponent,
    SurveyedHost,
    SurveyedNode,
)
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.layout import LayoutConfig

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
TCP_CHECK = {"health_check": "tcp", "detection_time": 6}


def pod(component: str, *flags: str) -> SurveyedComponent:
    return SurveyedComponent(component=component, flags=flags)


def unit(component: str, start: str = "", file: str = "", *flags: str) -> SurveyedComponent:
    return SurveyedComponent(
        component=component,
        unit=f"{component}.service",
        start=tuple((start or f"/opt/pawl/{component}/current/{component} $FLAGS").split()),
        files=(file or f"/etc/kubernetes/{component}.env",),
        flags=flags,
    )


KUBELET = unit("kubelet", "/usr/bin/kubelet $KUBELET_KUBEADM_ARGS", "/var/lib/kubelet/k.env")
ETCD_POD = pod("etcd", "--data-dir=/var/lib/etcd")


def apiserver(etcd: str, make: Any = pod) -> SurveyedComponent:
    files = {"ca": "etcd/ca.crt", "cert": "apiserver-etcd-client.crt", "key": "client.key"}
    flags = [f"--etcd-{name}file={PKI}/{file}" for name, file in files.items()]
    made: SurveyedComponent = make("kube-apiserver")
    return replace(made, flags=(f"--etcd-servers={etcd}", *flags))


def host(name: str, *programs: SurveyedComponent, address: str = "", **more: Any) -> SurveyedHost:
    return SurveyedHost(
        name=name,
        addresses=(address,),
        manifests="/etc/kubernetes/manifests",
        programs=programs,
        **more,
    )


def cluster(
    planes: tuple[SurveyedComponent, ...], more: dict[str, SurveyedHost] | None = None, **told: Any
) -> Survey:
    """Three control planes and a worker behind 10.0.0.10, and `more` hosts by address."""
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
    return replace(survey, **told)


BALANCER = {"10.0.0.10": host("lb", address="10.0.0.10", balancer=HAPROXY,
                              balancer_file="/etc/haproxy/haproxy.cfg", socat=True)}  # fmt: skip
STACKED = (apiserver(OWN), *map(pod, CONTROL[1:]), ETCD_POD)


def own_layout() -> Survey:
    """As pawl's lab has it: units, etcd and control planes on machines that are no nodes."""
    planes = {
        f"10.0.0.1{n}": host(
            f"cp-{n}", apiserver(EXTERNAL, unit), *map(unit, CONTROL[1:]), address=f"10.0.0.1{n}"
        )
        for n in (1, 2)
    }
    etcd = unit("etcd", "", "/etc/etcd/etcd.env", "--data-dir=/var/lib/etcd")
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


def written(survey: Survey) -> tuple[dict[str, Any], tuple[str, ...]]:
    """The draft as pawl.yaml would be read, and its notes."""
    made = draft_config(survey)
    ssh = {"key": "k", "known_hosts": "h"}
    text = render_config({**made.config, "ssh": ssh}, made.notes)
    data = yaml.safe_load(text)
    data["api"]["kubeconfig"] = "k"
    assert structure.problems_of(data, Config) == []
    assert semantics.problems_of(data, Path("/")) == []
    msgspec.convert(data, Config)
    return data, made.notes


def test_kubeadm_with_stacked_etcd() -> None:
    data, notes = written(cluster(STACKED, BALANCER))
    assert [(h["name"], h["roles"]) for h in data["hosts"]] == [
        *((f"cp-{n}", ["control-plane", "etcd"]) for n in (1, 2, 3)),
        ("w-1", ["worker"]),
        ("lb", ["load-balancer"]),
    ]
    assert data["layout"] == {"kind": "kubeadm"}
    assert data["load_balancer"] == {"host": "lb"}
    assert notes == ()


def test_a_worker_cannot_pass_for_a_control_plane() -> None:
    """Whoever is root there could have pawl ask it as an administrator."""
    survey = cluster(STACKED, BALANCER)
    liar = host("w-1", KUBELET, *STACKED, address="10.0.0.11")
    data, _ = written(replace(survey, hosts=survey.hosts | {"10.0.0.21": liar}))
    assert {"name": "w-1", "address": "10.0.0.21", "roles": ["worker"]} in data["hosts"]


def test_an_etcd_of_somebody_else_on_a_worker_is_none_of_the_cluster() -> None:
    survey = cluster(STACKED, BALANCER)
    other = unit("etcd", "/usr/bin/etcd --data-dir=/srv")
    hosts = survey.hosts | {"10.0.0.21": host("w-1", KUBELET, other)}
    data, _ = written(replace(survey, hosts=hosts))
    assert {"name": "w-1", "address": "10.0.0.21", "roles": ["worker"]} in data["hosts"]


def test_a_control_plane_that_could_not_be_looked_at() -> None:
    survey = cluster(STACKED, BALANCER)
    hosts = {a: h for a, h in survey.hosts.items() if a != "10.0.0.12"}
    with pytest.raises(Unreachable, match=r"cp-2 .* could not be inspected: no route"):
        draft_config(replace(survey, hosts=hosts, silent={"10.0.0.12": "no route"}))


def test_an_etcd_that_lets_nobody_in_is_told_with_what_pawl_can_do() -> None:
    survey = cluster((apiserver(EXTERNAL), *map(pod, CONTROL[1:])), BALANCER)
    with pytest.raises(Unreachable, match=r"10.0.0.31 \(etcd\) .* watch-upgrade -- kubeadm"):
        draft_config(survey)


def test_etcd_that_is_asked_by_a_name_is_on_the_node_that_answers() -> None:
    named = apiserver("https://etcd-1.example:2379")
    survey = cluster((named, *map(pod, CONTROL[1:]), ETCD_POD), BALANCER)
    hosts = survey.hosts | {"etcd-1.example": survey.hosts["10.0.0.12"]}
    data, _ = written(replace(survey, hosts=hosts))
    members = [h["name"] for h in data["hosts"] if "etcd" in h["roles"]]
    assert members == ["cp-2"]


def test_the_client_certificate_is_the_one_that_api_servers_use() -> None:
    made = draft_config(cluster(STACKED, BALANCER))
    assert made.etcd_host == "10.0.0.11"
    assert made.etcd_files == (
        f"{PKI}/etcd/ca.crt",
        f"{PKI}/apiserver-etcd-client.crt",
        f"{PKI}/client.key",
    )


def test_a_control_plane_is_asked_at_the_address_that_it_announces() -> None:
    """Its node may tell the one of another network, for which it has no certificate."""
    survey, inside = cluster(STACKED, BALANCER), "192.168.0.12"
    both = replace(survey.hosts["10.0.0.12"], addresses=("10.0.0.12", inside))
    servers = ("10.0.0.11:6443", f"{inside}:6443", "10.0.0.13:6443")
    data, _ = written(
        replace(
            survey,
            api=replace(survey.api, servers=servers),
            hosts=survey.hosts | {"10.0.0.12": both, inside: both},
        )
    )
    assert {"name": "cp-2", "address": inside, "roles": ["control-plane", "etcd"]} in data["hosts"]


def test_pawls_own_layout_with_machines_that_are_no_nodes() -> None:
    data, _ = written(own_layout())
    roles = {h["name"]: h["roles"] for h in data["hosts"]}
    assert roles == {
        "cp-1": ["control-plane"], "cp-2": ["control-plane"],
        "etcd-1": ["etcd"], "etcd-2": ["etcd"], "w-1": ["worker"], "lb": ["load-balancer"],
    }  # fmt: skip
    assert "layout" not in data


def test_units_with_other_paths_and_names() -> None:
    survey = own_layout()

    def moved(p: SurveyedComponent) -> SurveyedComponent:
        start = (f"/srv/k8s/{p.component}/current/{p.component}", "$ARGS")
        return replace(p, unit=f"k8s-{p.component}.service", start=start)

    hosts = {a: replace(h, programs=tuple(map(moved, h.programs))) for a, h in survey.hosts.items()}
    data, _ = written(replace(survey, hosts=hosts))
    assert data["layout"] == {
        "root": "/srv/k8s",
        "flags_variable": "ARGS",
        "unit": "k8s-{component}.service",
    }


def test_units_that_cannot_be_expressed_are_refused_with_what_was_seen() -> None:
    survey = own_layout()
    plane = survey.hosts["10.0.0.11"]
    direct = unit("kube-scheduler", "/usr/local/bin/kube-scheduler --v=2")
    hosts = survey.hosts | {"10.0.0.11": replace(plane, programs=(*plane.programs[:2], direct))}
    with pytest.raises(Refused, match="starts /usr/local/bin/kube-scheduler, but pawl switches"):
        draft_config(replace(survey, hosts=hosts))


KUBESPRAY_ETCD = replace(
    unit("etcd", "/usr/local/bin/etcd", "/etc/etcd.env"), flags=("--data-dir=/srv",)
)
KUBESPRAY_KUBELET = unit(
    "kubelet",
    "/usr/local/bin/kubelet $KUBE_LOG_LEVEL $KUBELET_ADDRESS $KUBELET_ARGS",
    "/etc/kubernetes/kubelet.env",
)
WAYS = {
    "etcd": {"file": "/usr/local/bin/etcd", "flags": "/etc/etcd.env", "variable": "ETCD_"},
    "kubelet": {
        "file": "/usr/local/bin/kubelet",
        "flags": "/etc/kubernetes/kubelet.env",
        "variable": "KUBELET_ARGS",
    },
}


def kubespray() -> Survey:
    """Etcd as a unit on the control planes, and no packages."""
    beside = EXTERNAL.replace("10.0.0.3", "10.0.0.1")
    survey = cluster((apiserver(beside), *map(pod, CONTROL[1:]), KUBESPRAY_ETCD), BALANCER)
    hosts = {
        a: replace(h, programs=tuple(KUBESPRAY_KUBELET if p == KUBELET else p for p in h.programs))
        for a, h in survey.hosts.items()
    }
    return replace(survey, hosts=hosts)


def test_kubespray_has_etcd_and_kubelets_as_plain_files() -> None:
    data, _ = written(kubespray())
    assert data["layout"] == {"kind": "kubeadm", "programs": WAYS}
    assert data["etcd"]["data_dir"] == "/srv"
    layout = msgspec.convert(data["layout"], LayoutConfig)
    assert [c for c in (*CONTROL, "etcd") if layout.is_pod(c)] == list(CONTROL)


def events(port: int) -> SurveyedComponent:
    made = unit("etcd", "/usr/local/bin/etcd", "/etc/etcd-events.env")
    urls = f"--listen-client-urls=https://10.0.0.11:{port},https://127.0.0.1:{port}"
    return replace(made, unit="etcd-events.service", flags=("--data-dir=/events", urls))


@pytest.mark.parametrize("first", [True, False])
def test_kubesprays_second_etcd_for_events_is_left_alone(first: bool) -> None:
    """Whichever process was seen first had been taken for the cluster's etcd."""
    survey = kubespray()
    urls = "--listen-client-urls=https://10.0.0.11:2379"
    main = replace(KUBESPRAY_ETCD, flags=(*KUBESPRAY_ETCD.flags, urls))

    def with_both(seen: SurveyedHost, port: int) -> SurveyedHost:
        rest = tuple(p for p in seen.programs if p != KUBESPRAY_ETCD)
        both = (events(port), main) if first else (main, events(port))
        return replace(seen, programs=(*rest, *both)) if rest != seen.programs else seen

    hosts = {a: with_both(h, 2383) for a, h in survey.hosts.items()}
    data, notes = written(replace(survey, hosts=hosts))
    assert data["layout"]["programs"]["etcd"] == WAYS["etcd"]
    assert data["etcd"]["data_dir"] == "/srv"
    assert [n for n in notes if n.startswith("etcd-events.service on cp-1, cp-2 is a separate")]
    for port, others in ((2379, urls), (2383, urls.replace("2379", "4001"))):
        main = replace(KUBESPRAY_ETCD, flags=(*KUBESPRAY_ETCD.flags, others))
        hosts = {a: with_both(h, port) for a, h in survey.hosts.items()}
        with pytest.raises(Refused, match="do not identify which instance the API") as refused:
            draft_config(replace(survey, hosts=hosts))
        assert "etcd on cp-1 runs neither" not in str(refused.value)
        assert "different" not in str(refused.value)


def test_kubeadm_without_a_package_manager() -> None:
    """As its documentation installs it: the packages' unit, and programs in another directory."""
    flags = "/var/lib/kubelet/kubeadm-flags.env"
    start = "/usr/local/bin/kubelet $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS"
    plain = replace(unit("kubelet", start), files=(flags, "/etc/default/kubelet"))
    survey = cluster(STACKED, BALANCER)
    hosts = {
        a: replace(h, programs=tuple(plain if p == KUBELET else p for p in h.programs))
        for a, h in survey.hosts.items()
    }
    data, _ = written(replace(survey, hosts=hosts))
    way = {"file": "/usr/local/bin/kubelet", "flags": flags, "variable": "KUBELET_KUBEADM_ARGS"}
    assert data["layout"] == {"kind": "kubeadm", "programs": {"kubelet": way}}


def test_a_kubelet_of_no_package_is_a_plain_file_or_part_of_an_image() -> None:
    """The second is Flatcar's: a system extension has it, in a /usr that nobody can write."""

    def seen(*, read_only: bool) -> Survey:
        flags = "/var/lib/kubelet/kubeadm-flags.env"
        own = replace(KUBELET, files=(flags,), read_only=read_only)
        survey = cluster(STACKED, BALANCER)
        hosts = {
            a: replace(
                h, unpackaged=True, programs=tuple(own if p == KUBELET else p for p in h.programs)
            )
            for a, h in survey.hosts.items()
        }
        return replace(survey, hosts=hosts)

    data, _ = written(seen(read_only=False))
    assert data["layout"]["programs"]["kubelet"]["file"] == "/usr/bin/kubelet"
    with pytest.raises(Refused, match="/usr/bin/kubelet is part of a read-only image"):
        written(seen(read_only=True))


def test_kubeadm_with_etcd_on_machines_of_its_own() -> None:
    members = {f"10.0.0.3{n}": host(f"etcd-{n}", KUBESPRAY_ETCD) for n in (1, 2)}
    data, _ = written(cluster((apiserver(EXTERNAL), *map(pod, CONTROL[1:])), BALANCER | members))
    assert data["layout"] == {"kind": "kubeadm", "programs": {"etcd": WAYS["etcd"]}}
    roles = {h["name"]: h["roles"] for h in data["hosts"]}
    assert (roles["etcd-1"], roles["cp-1"]) == (["etcd"], ["control-plane"])


@pytest.mark.parametrize(
    ("etcd", "said"),
    [
        (unit("etcd", "/opt/run-etcd", "/etc/e"), "etcd.service.: it starts /opt/run-etcd instead"),
        (unit("etcd", "/usr/bin/etcd", "/etc/e"), "etcd is installed differently"),
    ],
)
def test_units_beside_static_pods_that_pawl_does_not_understand(
    etcd: SurveyedComponent, said: str
) -> None:
    members = {"10.0.0.31": host("etcd-1", etcd), "10.0.0.32": host("etcd-2", KUBESPRAY_ETCD)}
    survey = cluster((apiserver(EXTERNAL), *map(pod, CONTROL[1:])), BALANCER | members)
    with pytest.raises(Refused, match=said) as refused:
        draft_config(survey)
    assert any("pawl scan" in reason for reason in refused.value.reasons)


@pytest.mark.parametrize(
    "etcd",
    [
        unit("etcd", "/usr/local/bin/etcd --name=a", "/etc/e"),
        unit("etcd", "/usr/local/bin/etcd --config-file /etc/etcd.yml"),
        unit("etcd", "/usr/local/bin/etcd $A $B", "/etc/e"),
    ],
)
def test_etcd_members_may_take_their_settings_from_different_sources(
    etcd: SurveyedComponent,
) -> None:
    members = {"10.0.0.31": host("etcd-1", etcd), "10.0.0.32": host("etcd-2", KUBESPRAY_ETCD)}
    data, _ = written(cluster((apiserver(EXTERNAL), *map(pod, CONTROL[1:])), BALANCER | members))
    assert data["layout"]["programs"] == {"etcd": {"file": "/usr/local/bin/etcd"}}
    assert "data_dir" not in data["etcd"]


def test_kubelets_of_different_origin_are_refused() -> None:
    survey = cluster(STACKED, BALANCER)
    hosts = survey.hosts | {"10.0.0.21": host("w-1", KUBESPRAY_KUBELET)}
    with pytest.raises(Refused, match="kubeadm default on cp-1, /usr/local/bin/kubelet on w-1"):
        draft_config(replace(survey, hosts=hosts))


@pytest.mark.parametrize(
    ("node", "owner"),
    [
        ({"kubelet": "v1.36.0+k3s1"}, "k3s"),
        ({"kubelet": "v1.36.0+rke2r1"}, "RKE2"),
        ({"kubelet": "v1.36.0-eks-113cf36"}, "Amazon EKS"),
        ({"kubelet": "v1.36.0-gke.1031000"}, "Google GKE"),
        ({"marks": {"kubernetes.azure.com/cluster": "x"}}, "Azure AKS"),
        ({"marks": {"cluster.x-k8s.io/machine": "x"}}, "Cluster API"),
        ({"marks": {"kops.k8s.io/instancegroup": "x"}}, "kOps"),
        ({"os_image": "Talos (v1.11.0)"}, "Talos"),
        ({"kubelet": "v1.36.0", "marks": {"kubernetes.io/os": "linux"}}, None),
    ],
)
def test_clusters_of_other_tools(node: dict[str, Any], owner: str | None) -> None:
    found = detect_managing_tool([SurveyedNode(name="n", address="10.0.0.1", **node)])
    assert (found[0] if found else None) == owner


def test_owners_are_told_apart() -> None:
    signs = [sign for sign, _, _ in OWNERS]
    assert not [(a, b) for a in signs for b in signs if a != b and a in b]


def test_hosts_whose_kubelet_is_an_rpm_package() -> None:
    survey = cluster(STACKED)
    assert "artifacts" not in written(survey)[0]
    hosts = {address: replace(seen, rpm=True) for address, seen in survey.hosts.items()}
    assert written(replace(survey, hosts=hosts))[0]["artifacts"] == {"package_format": "rpm"}


def test_without_a_balancer() -> None:
    data, notes = written(cluster(STACKED, endpoint_addresses=("10.0.0.12",)))
    assert "load_balancer" not in data
    assert "the API endpoint is cp-2 itself" in notes[0]


def test_a_control_plane_by_its_public_address_is_no_balancer() -> None:
    """A cloud's, which the machine itself does not know."""
    survey = cluster(STACKED, endpoint="https://203.0.113.9:6443", endpoint_addresses=())
    hosts = survey.hosts | {"203.0.113.9": survey.hosts["10.0.0.12"]}
    data, notes = written(replace(survey, hosts=hosts))
    assert "load_balancer" not in data
    assert "the API endpoint is cp-2 itself" in notes[0]


def test_nodes_with_a_proxy_of_their_own() -> None:
    """kubespray without a load balancer: its nodes have one, its administrators do not."""
    survey = replace(kubespray(), endpoint_addresses=("10.0.0.11",))
    worker = replace(survey.hosts["10.0.0.21"], asks="https://localhost:6443")
    data, notes = written(replace(survey, hosts=survey.hosts | {"10.0.0.21": worker}))
    assert data["load_balancer"] == {"kind": "local", "detection_time": 30}
    assert "connect directly to cp-1 will see downtime" in notes[0]


@pytest.mark.parametrize(
    ("silent", "said"),
    [
        ({"10.0.0.10": "it refused root"}, "it refused root"),
        ({}, "the host could not be inspected"),
    ],
)
def test_a_balancer_that_pawl_cannot_drive(silent: dict[str, str], said: str) -> None:
    data, notes = written(cluster(STACKED, silent=silent))
    assert data["load_balancer"] == {"kind": "health"}
    assert f"from the load balancer 10.0.0.10 ({said})" in notes[0]
    assert "reacts within 10 s" in notes[1], "an assumption, which is told as all are"


def test_a_load_balancer_of_aws_is_named() -> None:
    survey = cluster(STACKED, endpoint="https://api-1.elb.eu-central-1.amazonaws.com:6443")
    data, notes = written(survey)
    assert data["load_balancer"] == {"kind": "health"}
    assert "docs/aws.md" in notes[0]


@pytest.mark.parametrize(
    ("server", "common", "endpoint"),
    [
        ("https://10.0.0.11:6443", "k8s.example:6443", "https://k8s.example:6443"),
        ("https://10.0.0.11:6443", "k8s.example", "https://k8s.example:6443"),
        ("https://10.0.0.11:6443", "10.0.0.12:6443", "https://10.0.0.11:6443"),
        ("https://10.0.0.11:6443", "", "https://10.0.0.11:6443"),
        ("https://10.0.0.11:6443", "localhost:6443", "https://10.0.0.11:6443"),
        ("https://k8s.example:443", "10.0.0.9:6443", "https://k8s.example:443"),
    ],
)
def test_where_users_connect(server: str, common: str, endpoint: str) -> None:
    """An admin.conf that was copied from a control plane may name that one alone."""
    assert (
        endpoint_of(server, replace(cluster(STACKED).api, control_plane_endpoint=common))
        == endpoint
    )


def test_an_address_that_moves_between_control_planes() -> None:
    survey = cluster(STACKED)
    plane = replace(survey.hosts["10.0.0.13"], addresses=("10.0.0.13", "10.0.0.10"))
    _, notes = written(replace(survey, hosts=survey.hosts | {"10.0.0.13": plane}))
    assert "moves between control plane nodes (currently on cp-3)" in notes[0]


@pytest.mark.parametrize("mover", ["keepalived.service", "/etc/kubernetes/manifests/kube-vip.yml"])
def test_an_address_that_pawl_can_move(mover: str) -> None:
    survey = cluster(STACKED)
    hosts = {a: replace(h, mover=mover) for a, h in survey.hosts.items()}
    hosts["10.0.0.13"] = replace(hosts["10.0.0.13"], addresses=("10.0.0.13", "10.0.0.10"))
    data, notes = written(replace(survey, hosts=hosts))
    assert data["load_balancer"] == {"kind": "address", "address": "10.0.0.10", "mover": mover}
    assert "currently on cp-3" in notes[0]
    ingress = HAPROXY.replace("6443", "443")
    behind = replace(hosts["10.0.0.13"], balancer_file="/etc/haproxy/haproxy.cfg", balancer=ingress)
    beside = written(replace(survey, hosts=hosts | {"10.0.0.13": behind}))
    assert beside == (data, notes), "an HAProxy for something else"
    behind = replace(behind, balancer=HAPROXY)
    as_unit = replace(survey, hosts=hosts | {"10.0.0.13": behind})
    as_pod = cluster(STACKED, hosts=hosts, endpoint="https://10.0.0.10:8443")
    for each in (as_unit, as_pod):  # HAProxy there sends users to any API server
        data, notes = written(each)
        own = {"kind": "health", "address": "10.0.0.10", "mover": mover}
        assert data["load_balancer"] == own | (TCP_CHECK if each is as_unit else {})
        assert "/readyz" in notes[1]
        assert ("load_balancer.detection_time" in notes[1]) is (each is as_pod)


def test_a_balancer_on_each_control_plane_behind_an_address_that_nobody_is_seen_to_move() -> None:
    survey = cluster(STACKED, endpoint="https://10.0.0.10:8443")
    plane = replace(survey.hosts["10.0.0.13"], addresses=("10.0.0.13", "10.0.0.10"))
    data, _ = written(replace(survey, hosts=survey.hosts | {"10.0.0.13": plane}))
    assert data["load_balancer"] == {"kind": "health"}


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"balancer": HAPROXY.replace("admin", "user")}, "has no `stats socket PATH level admin`"),
        ({"balancer": HAPROXY.replace("10.0.0.11", "10.9.9.9")}, "control plane node on port"),
        ({"balancer": HAPROXY.replace("6443", "443")}, "control plane node on port 6443"),
        ({"socat": False}, "`socat` is not installed"),
        ({"balancer_file": ""}, "HAProxy does not run as a systemd unit"),
    ],
)  # fmt: skip
def test_a_haproxy_that_cannot_be_driven_says_why(change: dict[str, Any], said: str) -> None:
    lb = replace(BALANCER["10.0.0.10"], **change)
    data, notes = written(cluster(STACKED, {"10.0.0.10": lb}))
    has_backend = "control plane" not in said
    assert data["load_balancer"] == {"kind": "health"} | (TCP_CHECK if has_backend else {})
    assert said in notes[0]


def test_init_records_a_health_check_that_misses_the_shutdown_delay() -> None:
    text = f"{HAPROXY}\toption httpchk GET /healthz\n"
    lb = replace(BALANCER["10.0.0.10"], balancer=text, socat=False)
    data, notes = written(cluster(STACKED, {"10.0.0.10": lb}))
    assert data["load_balancer"] == {"kind": "health", **TCP_CHECK, "health_check": "/healthz"}
    assert "checks /healthz and reacts within 6 s. It cannot detect" in notes[1]


def test_the_backend_of_the_api_among_others_of_the_same_machines() -> None:
    """Ingress runs on control planes too, and servers may be named by DNS."""
    others = "backend web\n\tserver cp-1 10.0.0.11:443\nlisten api\n\tserver a cp-1.example:6443\n"
    lb = replace(BALANCER["10.0.0.10"], balancer=HAPROXY.partition("frontend")[0] + others)
    data, notes = written(cluster(STACKED, {"10.0.0.10": lb}))
    assert data["load_balancer"] == {"host": "lb", "backend": "api"}
    assert notes == ()
    lb = replace(lb, mover="keepalived.service")
    _, notes = written(cluster(STACKED, {"10.0.0.10": lb}))
    assert "keepalived.service may move 10.0.0.10 to another host" in notes[0]


def test_a_silent_worker_stands_there_by_its_label_and_is_named() -> None:
    survey = cluster(STACKED, BALANCER)
    hosts = {a: h for a, h in survey.hosts.items() if a != "10.0.0.21"}
    data, notes = written(replace(survey, hosts=hosts))
    assert {"name": "w-1", "address": "10.0.0.21", "roles": ["worker"]} in data["hosts"]
    assert "could not be inspected and are assumed to be workers: w-1" in notes[0]


@pytest.mark.parametrize(
    ("text", "endpoint"),
    [("controlPlaneEndpoint: lb:6443\n", "lb:6443"), ("kind: X\n", ""), ("", ""), ("a: [", "")],
)
def test_the_common_endpoint_of_kubeadm(text: str, endpoint: str) -> None:
    assert control_plane_endpoint(text) == endpoint
