"""Detect the cluster's API endpoint and whether pawl can control its load balancer."""

import math
import re
from collections.abc import Sequence
from typing import Any

import msgspec

from pawl.app.discovery.hosts import DiscoveredHost
from pawl.core.adapters.balancer import configfile
from pawl.core.model.durations import format_duration_setting
from pawl.core.model.endpoints import LOOPBACK, host_and_port
from pawl.core.model.facts.survey import ApiSurvey, Survey, SurveyedHost
from pawl.core.model.settings.config import sanitize_cluster_name
from pawl.core.model.settings.load_balancer import LoadBalancerConfig

AWS_HOSTNAME = re.compile(r"\.elb\.([a-z0-9-]+\.)?amazonaws\.com(\.cn)?$")
"""Matches the DNS suffix of AWS load balancers. NLB names have `elb` before the region."""
READYZ_HINT = (
    "if its health check uses /readyz, set `load_balancer: {kind: health}` and run the API servers "
    "with --shutdown-delay-duration, so that they stop receiving traffic before they shut down"
)

UNKNOWN_CHECK = (
    "pawl could not read the load balancer's health check, and assumes that it checks /readyz and "
    f"reacts within {LoadBalancerConfig().detection_time:g} s. Otherwise set "
    "load_balancer.health_check and load_balancer.detection_time (interval times threshold)"
)

PROXY_DETECTION_TIME = "30s"
"""Time that kubespray's node-local HAProxy needs to detect that an API server has recovered: two
checks, 15 s apart (v2.31, roles/kubernetes/node/templates/loadbalancer). The nginx variant needs 10
s."""


def endpoint_of(server: str, api: ApiSurvey) -> str:
    """Return the URL that clients use to reach the Kubernetes API.

    This is the kubeconfig's `server`, unless that points at a single control plane node. In that
    case it is kubeadm's controlPlaneEndpoint, if one is set.
    """
    node_addresses = {a for n in api.nodes for a in (n.address, n.name)}
    shared_host, port = host_and_port(api.control_plane_endpoint)
    if host_and_port(server)[0] not in node_addresses or shared_host in (
        "",
        *node_addresses,
        *LOOPBACK,
    ):
        return server
    return (
        f"https://{api.control_plane_endpoint}"
        if port
        else f"https://{api.control_plane_endpoint}:6443"
    )


def detect_load_balancer(
    survey: Survey, planes: Sequence[DiscoveredHost], given: tuple[str, str] | None
) -> tuple[dict[str, Any], dict[str, Any], list[str]]:
    """Derive the API endpoint and load balancer settings for pawl.yaml.

    Args:
        survey: The data collected from the cluster.
        planes: The control plane hosts.
        given: The load balancer's name and address, if the operator specified them.

    Returns:
        The `api` section, the `load_balancer` section (plus a `hosts` entry if pawl can control the
            load balancer), and notes for the operator.
    """
    name, endpoint_port = host_and_port(survey.endpoint)
    port = next((host_and_port(s)[1] for s in survey.api.servers), 0) or 6443
    api: dict[str, Any] = {"endpoint": survey.endpoint}
    if port != 6443:
        api["port"] = port
    endpoint_names = {name, *survey.endpoint_addresses}
    address = given[1] if given else next(iter(survey.endpoint_addresses), name)
    surveyed = survey.hosts.get(address)
    for plane in planes:
        host_addresses = plane.surveyed.addresses if plane.surveyed else ()
        # reached by its public address
        is_same_host = (
            bool(host_addresses) and surveyed is not None and surveyed.addresses == host_addresses
        )
        if plane.address in endpoint_names or plane.name == name or is_same_host:
            if len(planes) == 1:
                return api, {}, []
            if name not in (plane.address, plane.name) and (endpoint_port or 443) == port:
                api["host"] = plane.name
            if _uses_local_proxies(survey, planes):
                return (
                    api,
                    {"load_balancer": {"kind": "local", "detection_time": PROXY_DETECTION_TIME}},
                    [
                        "each node reaches the API through its own local proxy. Clients that "
                        "connect "
                        f"directly to {plane.name} will see downtime while it is upgraded"
                    ],
                )
            return (
                api,
                {},
                [
                    f"no load balancer: the API endpoint is {plane.name} itself, so clients will "
                    "see "
                    "downtime while it is upgraded"
                ],
            )
        if plane.surveyed and (virtual_ips := endpoint_names & set(plane.surveyed.addresses)):
            vip_managers = {p.surveyed.vip_service for p in planes if p.surveyed}
            vip_settings = (
                {"address": min(virtual_ips), "vip_service": vip_managers.pop()}
                if len(vip_managers) == 1
                else {}
            )
            vip_settings = vip_settings if all(vip_settings.values()) else {}
            if (endpoint_port or 443) != port or _socket_and_backend(plane.surveyed, planes, port)[
                1
            ]:
                check, notes = _health_check(plane.surveyed, planes, port)
                return (
                    api,
                    {"load_balancer": {"kind": "health", **vip_settings, **check}},
                    [
                        f"clients reach the API at the virtual IP {name}, currently on "
                        f"{plane.name}, "
                        "through the load balancer on that control plane node",
                        *notes,
                    ],
                )
            if vip_settings:
                return (
                    api,
                    {"load_balancer": {"kind": "virtual-ip", **vip_settings}},
                    [
                        f"clients reach the API at the virtual IP {name}, currently on "
                        f"{plane.name}. "
                        "It moves to another control plane node before an API server stops, which "
                        "closes open connections"
                    ],
                )
            return (
                api,
                {},
                [
                    f"the API endpoint {name} is a virtual IP that moves between control plane "
                    f"nodes (currently on {plane.name}); {READYZ_HINT}"
                ],
            )
    section, blocker = _haproxy_settings(surveyed, planes, port) if surveyed else ({}, "")
    if surveyed is None or blocker:
        blocker = blocker or survey.silent.get(address, "the host could not be inspected")
        if AWS_HOSTNAME.search(name):
            blocker = (
                "configure it as `aws-nlb` or `aws-elb` to enable that; see docs/how-to/aws.md"
            )
        advice = ""
        if address in survey.silent and not AWS_HOSTNAME.search(name):
            advice = ". If it is HAProxy, give pawl SSH access to it and run `pawl init --force`"
        if surveyed and surveyed.balancer_file:
            advice = ". Fix that and run `pawl init --force`, so that pawl can drain them"
        check, notes = _health_check(surveyed, planes, port)
        return (
            api,
            {"load_balancer": {"kind": "health", **check}},
            [
                f"pawl cannot drain API servers from the load balancer {address} "
                f"({blocker}){advice}",
                *notes,
            ],
        )
    name = given[0] if given else sanitize_cluster_name(surveyed.name)
    if name in {p.name for p in planes}:
        name = f"{name}-lb"
    host = {"name": name, "address": address, "roles": ["load-balancer"]}
    notes = [
        f"{surveyed.vip_service} may move {address} to another host. pawl drains API servers only "
        f"from the HAProxy on {name}, which currently holds the address"
    ]
    sections = {"hosts": [host], "load_balancer": {"host": name, **section}}
    return api, sections, notes if surveyed.vip_service else []


def _health_check(
    surveyed: SurveyedHost | None, planes: Sequence[DiscoveredHost], port: int
) -> tuple[dict[str, Any], list[str]]:
    """Return the pawl.yaml settings that describe an HAProxy's health check, and notes for the
    operator. This applies to an HAProxy in which pawl cannot drain servers."""
    backend = _socket_and_backend(surveyed, planes, port)[1] if surveyed else ""
    if surveyed is None or not backend:
        return {}, [UNKNOWN_CHECK]
    check = configfile.health_check(surveyed.balancer, backend)
    seconds = math.ceil(check.seconds)
    settings = {"health_check": check.target, "detection_time": format_duration_setting(seconds)}
    note = f"backend {backend} in {surveyed.balancer_file} "
    if check.target == "none":
        note += "has no health check"
    else:
        target = "only the TCP connection" if check.target == "tcp" else check.target
        note += f"checks {target} and reacts within {seconds} s"
    if LoadBalancerConfig(kind="health", health_check=check.target).misses_shutdown:
        note += (
            ". It cannot detect an API server's shutdown delay, so some connections will fail at "
            "each restart. To avoid that, use `option httpchk GET /readyz` with `check check-ssl`, "
            "then run `pawl init --force`"
        )
    return settings, [note]


def _uses_local_proxies(survey: Survey, planes: Sequence[DiscoveredHost]) -> bool:
    """Return whether all nodes outside the control plane reach the API through localhost.

    In a cluster without such nodes, the control plane nodes are checked instead.
    """
    control_plane_addresses = {p.address for p in planes}
    urls = {a: h.api_server_url for a, h in survey.hosts.items() if h.api_server_url}
    nodes = urls.keys() - control_plane_addresses or urls.keys()
    return bool(nodes) and all(host_and_port(urls[a])[0] in LOOPBACK for a in nodes)


def _haproxy_settings(
    surveyed: SurveyedHost, planes: Sequence[DiscoveredHost], port: int
) -> tuple[dict[str, str], str]:
    """Return the non-default `load_balancer` settings for the HAProxy on a host, and any problem
    that prevents pawl from using it.

    The blocker explains why pawl cannot control this HAProxy. It is empty if pawl can.
    """
    if not surveyed.balancer_file:
        return {}, "HAProxy does not run as a systemd unit on that host"
    socket, backend = _socket_and_backend(surveyed, planes, port)
    if not socket:
        return {}, f"{surveyed.balancer_file} has no `stats socket PATH level admin`"
    if not backend:
        return (
            {},
            f"no backend in {surveyed.balancer_file} lists a control plane node on port {port}",
        )
    if not surveyed.socat:
        return {}, "`socat` is not installed on that host"
    found = {"backend": backend, "socket": socket, "config": surveyed.balancer_file}
    defaults = msgspec.to_builtins(LoadBalancerConfig(host=""))
    return {key: value for key, value in found.items() if value != defaults[key]}, ""


def _socket_and_backend(
    surveyed: SurveyedHost, planes: Sequence[DiscoveredHost], port: int
) -> tuple[str, str]:
    """Return the path of HAProxy's admin socket and the name of its API server backend.

    Either value is empty if the host's HAProxy configuration does not define it.
    """
    socket, backend, section = "", "", ""
    names = {name for plane in planes for name in (plane.address, plane.name)}
    for line in surveyed.balancer.splitlines():
        match line.split():
            case ["stats", "socket", path, *_] if "level admin" in line and path.startswith("/"):
                socket = socket or path
            case ["backend" | "listen", name, *_]:
                section = name
            case ["server", _, address, *_]:
                name, server_port = host_and_port(address)
                is_control_plane = name in names or name.partition(".")[0] in names
                if is_control_plane and server_port in (0, port):  # other ports are other services
                    backend = backend or section
    return socket, backend
