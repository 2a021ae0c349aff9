"""Discovery turns a cluster survey into a pawl.yaml, or explains why pawl cannot upgrade it."""

from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml
from msgspec.structs import replace

from pawl.app.discovery.balancer import endpoint_of
from pawl.app.discovery.draft import draft_config
from pawl.app.discovery.methods import NO_METHOD
from pawl.app.discovery.owners import OWNERS, detect_managing_tool
from pawl.core.adapters.config import access, semantics, structure
from pawl.core.adapters.config.draft import render_config
from pawl.core.adapters.kube.survey import control_plane_endpoint
from pawl.core.model.errors import Refused, Unreachable
from pawl.core.model.facts.survey import (
    Survey,
    SurveyedComponent,
    SurveyedHost,
    SurveyedNode,
)
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.layout import LayoutConfig
from support.discovered_hosts import (
    BALANCER,
    CONTROL,
    ETCD_POD,
    EXTERNAL,
    HAPROXY,
    KUBELET,
    KUBESPRAY_ETCD,
    KUBESPRAY_KUBELET,
    PKI,
    STACKED,
    apiserver,
    cluster,
    host,
    kubespray,
    own_layout,
    pod,
    unit,
)

TCP_CHECK = {"health_check": "tcp", "detection_time": "6s"}


def written(survey: Survey) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Return the draft, parsed and validated as pawl.yaml, and its notes."""
    made = draft_config(survey)
    ssh = {"key": "k", "known_hosts": "h"}
    text = render_config({**made.config, "ssh": ssh}, made.notes)
    data = yaml.safe_load(text)
    data["api"]["kubeconfig"] = "k"
    assert structure.problems_of(data, Config) == []
    assert semantics.problems_of(data, Path("/")) == []
    structure.convert(data, Config)
    return data, made.notes


def test_discovers_kubeadm_with_stacked_etcd() -> None:
    data, notes = written(cluster(STACKED, BALANCER))
    assert [(h["name"], h["roles"]) for h in data["hosts"]] == [
        *((f"cp-{n}", ["control-plane", "etcd"]) for n in (1, 2, 3)),
        ("w-1", ["worker"]),
        ("lb", ["load-balancer"]),
    ]
    assert data["layout"] == {"kind": "kubeadm"}
    assert data["load_balancer"] == {"host": "lb"}
    assert notes == ()


def test_worker_cannot_impersonate_a_control_plane_node() -> None:
    """Otherwise root on that worker could make pawl send it administrator requests."""
    survey = cluster(STACKED, BALANCER)
    impostor = host("w-1", KUBELET, *STACKED, address="10.0.0.11")
    data, _ = written(replace(survey, hosts=survey.hosts | {"10.0.0.21": impostor}))
    assert {"name": "w-1", "address": "10.0.0.21", "roles": ["worker"]} in data["hosts"]


def test_unrelated_etcd_on_a_worker_is_ignored() -> None:
    survey = cluster(STACKED, BALANCER)
    other = unit("etcd", "/usr/bin/etcd --data-dir=/srv")
    hosts = survey.hosts | {"10.0.0.21": host("w-1", KUBELET, other)}
    data, _ = written(replace(survey, hosts=hosts))
    assert {"name": "w-1", "address": "10.0.0.21", "roles": ["worker"]} in data["hosts"]


def test_uninspectable_control_plane_node_fails_discovery() -> None:
    survey = cluster(STACKED, BALANCER)
    hosts = {a: h for a, h in survey.hosts.items() if a != "10.0.0.12"}
    with pytest.raises(Unreachable, match=r"cp-2 .* could not be inspected: no route"):
        draft_config(replace(survey, hosts=hosts, silent={"10.0.0.12": "no route"}))


def test_unreachable_etcd_host_suggests_kubeadm() -> None:
    survey = cluster((apiserver(EXTERNAL), *map(pod, CONTROL[1:])), BALANCER)
    with pytest.raises(Unreachable, match=r"10.0.0.31 \(etcd\) .* upgrade with kubeadm"):
        draft_config(survey)


def test_etcd_dns_name_is_matched_to_the_responding_node() -> None:
    named = apiserver("https://etcd-1.example:2379")
    survey = cluster((named, *map(pod, CONTROL[1:]), ETCD_POD), BALANCER)
    hosts = survey.hosts | {"etcd-1.example": survey.hosts["10.0.0.12"]}
    data, _ = written(replace(survey, hosts=hosts))
    members = [h["name"] for h in data["hosts"] if "etcd" in h["roles"]]
    assert members == ["cp-2"]


def test_client_certificate_is_the_one_that_api_servers_use() -> None:
    made = draft_config(cluster(STACKED, BALANCER))
    assert made.etcd_host == "10.0.0.11"
    assert made.etcd_files == (
        f"{PKI}/etcd/ca.crt",
        f"{PKI}/apiserver-etcd-client.crt",
        f"{PKI}/client.key",
    )


def test_etcd_without_tls_is_omitted_only_with_a_single_control_plane_host() -> None:
    server = unit("kube-apiserver", "", "--etcd-servers=http://127.0.0.1:2379")
    planes = {a: host(a, server, unit("etcd"), address=a) for a in ("10.0.0.11", "10.0.0.12")}
    survey = replace(own_layout(), hosts=own_layout().hosts | planes)
    with pytest.raises(Refused, match="requires TLS for etcd"):
        draft_config(survey)
    data, notes = written(replace(survey, api=replace(survey.api, servers=("10.0.0.11:6443",))))
    assert "etcd" not in data
    assert any("will not check, back up or upgrade" in note for note in notes)
    assert not list(access.problems_of(data))
    for change in ({"hosts": data["hosts"] * 2}, {"layout": {"kind": "kubeadm"}}):
        assert "etcd: is missing" in next(access.problems_of(data | change))


def test_control_plane_node_uses_its_advertised_address() -> None:
    """The Node object may report an address on another network that the certificate does not
    cover."""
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


def test_discovers_pawl_layout_with_hosts_that_are_not_nodes() -> None:
    data, _ = written(own_layout())
    roles = {h["name"]: h["roles"] for h in data["hosts"]}
    assert roles == {
        "cp-1": ["control-plane"], "cp-2": ["control-plane"],
        "etcd-1": ["etcd"], "etcd-2": ["etcd"], "w-1": ["worker"], "lb": ["load-balancer"],
    }  # fmt: skip
    assert "layout" not in data


def test_discovers_units_with_custom_paths_and_names() -> None:
    survey = own_layout()

    def moved(p: SurveyedComponent) -> SurveyedComponent:
        start = (f"/srv/k8s/{p.component}/current/{p.component}", "$ARGS")
        return replace(p, unit=f"k8s-{p.component}.service", start=start)

    hosts = {
        a: replace(h, components=tuple(map(moved, h.components))) for a, h in survey.hosts.items()
    }
    data, _ = written(replace(survey, hosts=hosts))
    assert data["layout"] == {
        "root": "/srv/k8s",
        "unit": "k8s-{component}.service",
    }


def test_discovers_hand_written_units() -> None:
    def by_hand(p: SurveyedComponent) -> SurveyedComponent:
        start = ("/bin/ionice", "-c2", f"/opt/bin/{p.component}", "--root-dir", "/srv/kubelet")
        return replace(p, unit=p.unit.removeprefix("kube-"), start=start)

    survey = own_layout()
    hosts = {
        a: replace(h, components=tuple(map(by_hand, h.components))) for a, h in survey.hosts.items()
    }
    layout = msgspec.convert(written(replace(survey, hosts=hosts))[0]["layout"], LayoutConfig)
    for name in ("etcd", *CONTROL, "kubelet"):
        assert layout.binary_path(name) == f"/opt/bin/{name}"
    assert layout.unit_of("kube-scheduler") == "scheduler.service"


def test_unsupported_units_are_rejected_with_details() -> None:
    survey = own_layout()
    plane = survey.hosts["10.0.0.11"]
    direct = unit("kube-scheduler", "/bin/sh -c /usr/local/bin/kube-scheduler --v=2")
    hosts = survey.hosts | {"10.0.0.11": replace(plane, components=(*plane.components[:2], direct))}
    with pytest.raises(Refused, match="starts /bin/sh instead"):
        draft_config(replace(survey, hosts=hosts))


INSTALLATIONS = {name: {"file": f"/usr/local/bin/{name}"} for name in ("etcd", "kubelet")}


def test_kubespray_has_etcd_and_kubelets_as_plain_files() -> None:
    data, _ = written(kubespray())
    assert data["layout"] == {"kind": "kubeadm", "binaries": INSTALLATIONS}
    assert data["etcd"]["data_dir"] == "/srv"
    layout = msgspec.convert(data["layout"], LayoutConfig)
    assert [c for c in (*CONTROL, "etcd") if layout.is_pod(c)] == list(CONTROL)


def events(port: int) -> SurveyedComponent:
    made = unit("etcd", "/usr/local/bin/etcd")
    urls = f"--listen-client-urls=https://10.0.0.11:{port},https://127.0.0.1:{port}"
    return replace(made, unit="etcd-events.service", flags=("--data-dir=/events", urls))


@pytest.mark.parametrize("first", [True, False])
def test_kubesprays_second_etcd_for_events_is_left_alone(first: bool) -> None:
    """Regression test: the first etcd process found was assumed to be the cluster's etcd."""
    survey = kubespray()
    urls = "--listen-client-urls=https://10.0.0.11:2379"
    main = replace(KUBESPRAY_ETCD, flags=(*KUBESPRAY_ETCD.flags, urls))

    def with_both(seen: SurveyedHost, port: int) -> SurveyedHost:
        rest = tuple(p for p in seen.components if p != KUBESPRAY_ETCD)
        both = (events(port), main) if first else (main, events(port))
        return replace(seen, components=(*rest, *both)) if rest != seen.components else seen

    hosts = {a: with_both(h, 2383) for a, h in survey.hosts.items()}
    data, notes = written(replace(survey, hosts=hosts))
    assert data["layout"]["binaries"]["etcd"] == INSTALLATIONS["etcd"]
    assert data["etcd"]["data_dir"] == "/srv"
    assert [n for n in notes if n.startswith("etcd-events.service on cp-1, cp-2 is a separate")]
    for port, others in ((2379, urls), (2383, urls.replace("2379", "4001"))):
        main = replace(KUBESPRAY_ETCD, flags=(*KUBESPRAY_ETCD.flags, others))
        hosts = {a: with_both(h, port) for a, h in survey.hosts.items()}
        with pytest.raises(Refused, match="do not identify which instance the API") as refused:
            draft_config(replace(survey, hosts=hosts))
        assert "etcd on cp-1 runs neither" not in str(refused.value)
        assert "different" not in str(refused.value)


def test_discovers_kubeadm_without_a_package_manager() -> None:
    """The kubeadm docs install the packaged unit file but put the binaries in another directory."""
    start = "/usr/local/bin/kubelet $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS"
    plain = unit("kubelet", start)
    survey = cluster(STACKED, BALANCER)
    hosts = {
        a: replace(h, components=tuple(plain if p == KUBELET else p for p in h.components))
        for a, h in survey.hosts.items()
    }
    data, _ = written(replace(survey, hosts=hosts))
    installation = INSTALLATIONS["kubelet"]
    assert data["layout"] == {"kind": "kubeadm", "binaries": {"kubelet": installation}}


def test_unpackaged_kubelet_is_accepted_unless_it_is_read_only() -> None:
    """On Flatcar, a system extension provides the kubelet in a read-only /usr."""

    def seen(*, read_only: bool) -> Survey:
        own = replace(KUBELET, read_only=read_only)
        survey = cluster(STACKED, BALANCER)
        hosts = {
            a: replace(
                h,
                unpackaged=True,
                components=tuple(own if p == KUBELET else p for p in h.components),
            )
            for a, h in survey.hosts.items()
        }
        return replace(survey, hosts=hosts)

    data, _ = written(seen(read_only=False))
    assert data["layout"]["binaries"]["kubelet"]["file"] == "/usr/bin/kubelet"
    with pytest.raises(Refused, match="/usr/bin/kubelet is part of a read-only image"):
        written(seen(read_only=True))


def test_discovers_kubeadm_with_external_etcd() -> None:
    members = {f"10.0.0.3{n}": host(f"etcd-{n}", KUBESPRAY_ETCD) for n in (1, 2)}
    data, _ = written(cluster((apiserver(EXTERNAL), *map(pod, CONTROL[1:])), BALANCER | members))
    assert data["layout"] == {"kind": "kubeadm", "binaries": {"etcd": INSTALLATIONS["etcd"]}}
    roles = {h["name"]: h["roles"] for h in data["hosts"]}
    assert (roles["etcd-1"], roles["cp-1"]) == (["etcd"], ["control-plane"])


@pytest.mark.parametrize(
    ("etcd", "message"),
    [
        (unit("etcd", "/opt/run-etcd"), "etcd.service.: it starts /opt/run-etcd instead"),
        (unit("etcd", "/usr/bin/etcd"), "etcd is installed differently"),
    ],
)
def test_unsupported_etcd_units_with_static_pods_are_rejected(
    etcd: SurveyedComponent, message: str
) -> None:
    members = {"10.0.0.31": host("etcd-1", etcd), "10.0.0.32": host("etcd-2", KUBESPRAY_ETCD)}
    survey = cluster((apiserver(EXTERNAL), *map(pod, CONTROL[1:])), BALANCER | members)
    with pytest.raises(Refused, match=message) as refused:
        draft_config(survey)
    assert any("pawl check scan" in reason for reason in refused.value.reasons)
    assert "pawl can replace them instead" in str(refused.value)


def test_replacement_is_not_recommended_for_stacked_etcd() -> None:
    survey = cluster(STACKED, BALANCER)
    worker = host("w-1", unit("kubelet", "docker logs -f kubelet"))
    with pytest.raises(Refused, match="runs in a docker container") as refused:
        draft_config(replace(survey, hosts=survey.hosts | {"10.0.0.21": worker}))
    assert NO_METHOD in refused.value.reasons
    assert "can replace" not in str(refused.value)


@pytest.mark.parametrize(
    "etcd",
    [
        unit("etcd", "/usr/local/bin/etcd --name=a"),
        unit("etcd", "/usr/local/bin/etcd --config-file /etc/etcd.yml"),
        unit("etcd", "/usr/local/bin/etcd $A $B"),
    ],
)
def test_etcd_members_may_take_their_settings_from_different_sources(
    etcd: SurveyedComponent,
) -> None:
    members = {"10.0.0.31": host("etcd-1", etcd), "10.0.0.32": host("etcd-2", KUBESPRAY_ETCD)}
    data, _ = written(cluster((apiserver(EXTERNAL), *map(pod, CONTROL[1:])), BALANCER | members))
    assert data["layout"]["binaries"] == {"etcd": {"file": "/usr/local/bin/etcd"}}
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
def test_clusters_managed_by_other_tools_are_detected(
    node: dict[str, Any], owner: str | None
) -> None:
    found = detect_managing_tool([SurveyedNode(name="n", address="10.0.0.1", **node)])
    assert (found[0] if found else None) == owner


def test_managing_tool_markers_are_unambiguous() -> None:
    signs = [sign for sign, _, _ in OWNERS]
    assert not [(a, b) for a in signs for b in signs if a != b and a in b]


def test_discovers_rpm_packaged_kubelets() -> None:
    survey = cluster(STACKED)
    assert "artifacts" not in written(survey)[0]
    hosts = {address: replace(seen, rpm=True) for address, seen in survey.hosts.items()}
    assert written(replace(survey, hosts=hosts))[0]["artifacts"] == {"package_format": "rpm"}


def test_discovers_cluster_without_a_load_balancer() -> None:
    data, notes = written(cluster(STACKED, endpoint_addresses=("10.0.0.12",)))
    assert "load_balancer" not in data
    assert "the API endpoint is cp-2 itself" in notes[0]


def test_public_address_of_a_control_plane_node_is_not_a_load_balancer() -> None:
    """The cloud provider assigns this address, and the host itself does not know it."""
    survey = cluster(STACKED, endpoint="https://203.0.113.9:6443", endpoint_addresses=())
    hosts = survey.hosts | {"203.0.113.9": survey.hosts["10.0.0.12"]}
    data, notes = written(replace(survey, hosts=hosts))
    assert "load_balancer" not in data
    assert "the API endpoint is cp-2 itself" in notes[0]


def test_discovers_local_api_access_if_every_node_is_a_control_plane_node() -> None:
    survey = replace(kubespray(), endpoint_addresses=("10.0.0.11",))
    nodes = survey.api.nodes[:3]
    url = "https://127.0.0.1:6443"
    hosts = {n.address: replace(survey.hosts[n.address], api_server_url=url) for n in nodes}
    data, _ = written(replace(survey, hosts=hosts, api=replace(survey.api, nodes=nodes)))
    assert (data["load_balancer"]["kind"], data["api"]["host"]) == ("local", "cp-1")


@pytest.mark.parametrize("has_kubelet", [True, False])
def test_etcd_host_is_a_worker_if_it_runs_the_nodes_kubelet(has_kubelet: bool) -> None:
    member = host("w-1", KUBESPRAY_ETCD, *[KUBELET] * has_kubelet, address="10.0.0.21")
    plane = (apiserver("https://10.0.0.21:2379"), *map(pod, CONTROL[1:]))
    data, _ = written(cluster(plane, BALANCER | {"10.0.0.21": member}))
    assert data["hosts"][3]["roles"] == ["etcd", *["worker"] * has_kubelet]


def test_discovers_node_local_proxies() -> None:
    """In kubespray without a load balancer, nodes have a local proxy but administrators do not."""
    survey = replace(kubespray(), endpoint_addresses=("10.0.0.11",))
    worker = replace(survey.hosts["10.0.0.21"], api_server_url="https://localhost:6443")
    data, notes = written(replace(survey, hosts=survey.hosts | {"10.0.0.21": worker}))
    assert data["load_balancer"] == {"kind": "local", "detection_time": "30s"}
    assert "connect directly to cp-1 will see downtime" in notes[0]


@pytest.mark.parametrize(
    ("silent", "message"),
    [
        ({"10.0.0.10": "it refused root"}, "it refused root"),
        ({}, "the host could not be inspected"),
    ],
)
def test_uncontrollable_load_balancer_falls_back_to_health_checks(
    silent: dict[str, str], message: str
) -> None:
    data, notes = written(cluster(STACKED, silent=silent))
    assert data["load_balancer"] == {"kind": "health"}
    assert f"from the load balancer 10.0.0.10 ({message})" in notes[0]
    assert "reacts within 10 s" in notes[1], "every assumption is listed in the notes"


def test_aws_load_balancer_is_recognized() -> None:
    survey = cluster(STACKED, endpoint="https://api-1.elb.eu-central-1.amazonaws.com:6443")
    data, notes = written(survey)
    assert data["load_balancer"] == {"kind": "health"}
    assert "docs/how-to/aws.md" in notes[0]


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
def test_endpoint_prefers_the_shared_control_plane_address(
    server: str, common: str, endpoint: str
) -> None:
    """An admin.conf copied from a control plane node may point to that node only."""
    assert (
        endpoint_of(server, replace(cluster(STACKED).api, control_plane_endpoint=common))
        == endpoint
    )


def test_discovers_a_virtual_ip_on_control_plane_nodes() -> None:
    survey = cluster(STACKED)
    plane = replace(survey.hosts["10.0.0.13"], addresses=("10.0.0.13", "10.0.0.10"))
    _, notes = written(replace(survey, hosts=survey.hosts | {"10.0.0.13": plane}))
    assert "moves between control plane nodes (currently on cp-3)" in notes[0]


@pytest.mark.parametrize(
    "vip_service", ["keepalived.service", "/etc/kubernetes/manifests/kube-vip.yml"]
)
def test_discovers_a_virtual_ip_that_pawl_can_move(vip_service: str) -> None:
    survey = cluster(STACKED)
    hosts = {a: replace(h, vip_service=vip_service) for a, h in survey.hosts.items()}
    hosts["10.0.0.13"] = replace(hosts["10.0.0.13"], addresses=("10.0.0.13", "10.0.0.10"))
    data, notes = written(replace(survey, hosts=hosts))
    assert data["load_balancer"] == {
        "kind": "virtual-ip",
        "address": "10.0.0.10",
        "vip_service": vip_service,
    }
    assert "currently on cp-3" in notes[0]
    ingress = HAPROXY.replace("6443", "443")
    behind = replace(hosts["10.0.0.13"], balancer_file="/etc/haproxy/haproxy.cfg", balancer=ingress)
    adjacent = written(replace(survey, hosts=hosts | {"10.0.0.13": behind}))
    assert adjacent == (data, notes), "this HAProxy serves other traffic"
    behind = replace(behind, balancer=HAPROXY)
    as_unit = replace(survey, hosts=hosts | {"10.0.0.13": behind})
    as_pod = cluster(STACKED, hosts=hosts, endpoint="https://10.0.0.10:8443")
    for each in (as_unit, as_pod):  # the local HAProxy routes clients to any API server
        data, notes = written(each)
        own = {"kind": "health", "address": "10.0.0.10", "vip_service": vip_service}
        assert data["load_balancer"] == own | (TCP_CHECK if each is as_unit else {})
        assert "/readyz" in notes[1]
        assert ("load_balancer.detection_time" in notes[1]) is (each is as_pod)


def test_virtual_ip_with_unknown_manager_falls_back_to_health_checks() -> None:
    survey = cluster(STACKED, endpoint="https://10.0.0.10:8443")
    plane = replace(survey.hosts["10.0.0.13"], addresses=("10.0.0.13", "10.0.0.10"))
    data, _ = written(replace(survey, hosts=survey.hosts | {"10.0.0.13": plane}))
    assert data["load_balancer"] == {"kind": "health"}


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"balancer": HAPROXY.replace("admin", "user")}, "has no `stats socket PATH level admin`"),
        ({"balancer": HAPROXY.replace("10.0.0.11", "10.9.9.9")}, "control plane node on port"),
        ({"balancer": HAPROXY.replace("6443", "443")}, "control plane node on port 6443"),
        ({"socat": False}, "`socat` is not installed"),
        ({"balancer_file": ""}, "HAProxy does not run as a systemd unit"),
    ],
)  # fmt: skip
def test_uncontrollable_haproxy_is_reported_with_the_reason(
    change: dict[str, Any], message: str
) -> None:
    lb = replace(BALANCER["10.0.0.10"], **change)
    data, notes = written(cluster(STACKED, {"10.0.0.10": lb}))
    has_backend = "control plane" not in message
    assert data["load_balancer"] == {"kind": "health"} | (TCP_CHECK if has_backend else {})
    assert message in notes[0]


def test_init_records_a_health_check_that_misses_the_shutdown_delay() -> None:
    text = f"{HAPROXY}\toption httpchk GET /healthz\n"
    lb = replace(BALANCER["10.0.0.10"], balancer=text, socat=False)
    data, notes = written(cluster(STACKED, {"10.0.0.10": lb}))
    assert data["load_balancer"] == {"kind": "health", **TCP_CHECK, "health_check": "/healthz"}
    assert "checks /healthz and reacts within 6 s. It cannot detect" in notes[1]


def test_api_backend_is_found_among_backends_with_the_same_hosts() -> None:
    """Ingress can also run on control plane nodes, and servers may have DNS names."""
    others = "backend web\n\tserver cp-1 10.0.0.11:443\nlisten api\n\tserver a cp-1.example:6443\n"
    lb = replace(BALANCER["10.0.0.10"], balancer=HAPROXY.partition("frontend")[0] + others)
    data, notes = written(cluster(STACKED, {"10.0.0.10": lb}))
    assert data["load_balancer"] == {"host": "lb", "backend": "api"}
    assert notes == ()
    lb = replace(lb, vip_service="keepalived.service")
    _, notes = written(cluster(STACKED, {"10.0.0.10": lb}))
    assert "keepalived.service may move 10.0.0.10 to another host" in notes[0]


def test_unreachable_node_is_assumed_to_be_a_worker_and_reported() -> None:
    survey = cluster(STACKED, BALANCER)
    hosts = {a: h for a, h in survey.hosts.items() if a != "10.0.0.21"}
    data, notes = written(replace(survey, hosts=hosts))
    assert {"name": "w-1", "address": "10.0.0.21", "roles": ["worker"]} in data["hosts"]
    assert "could not be inspected and are assumed to be workers: w-1" in notes[0]


@pytest.mark.parametrize(
    ("text", "endpoint"),
    [("controlPlaneEndpoint: lb:6443\n", "lb:6443"), ("kind: X\n", ""), ("", ""), ("a: [", "")],
)
def test_control_plane_endpoint_is_read_from_kubeadm_config(text: str, endpoint: str) -> None:
    assert control_plane_endpoint(text) == endpoint


def test_large_cluster_lists_only_the_workers_that_the_api_cannot_identify() -> None:
    names = {f"10.0.1.{n}": f"w-{n}" for n in range(2, 13)}
    hosts = {a: host(name, KUBELET, address=a) for a, name in names.items()}
    hosts["10.0.1.2"] = host("renamed", KUBELET, address="10.0.1.2")
    seen = cluster(STACKED, BALANCER | hosts)
    nodes = (*seen.api.nodes, *(SurveyedNode(name=name, address=a) for a, name in names.items()))
    config = draft_config(replace(seen, api=replace(seen.api, nodes=nodes))).config
    assert config["workers"] == {"from_api": True}
    assert [h["name"] for h in config["hosts"] if h["roles"] == ["worker"]] == ["w-2"]
