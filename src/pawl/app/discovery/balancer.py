"""Where users connect to the API, and whether pawl can drive the balancer that stands there."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from typing import Any

import msgspec

from pawl.adapters.balancer import configfile
from pawl.app.discovery.hosts import Machine
from pawl.model.endpoints import LOOPBACK, host_and_port
from pawl.model.facts.survey import ApiSeen, HostSeen, Survey
from pawl.model.settings.config import named
from pawl.model.settings.load_balancer import LoadBalancerConfig

AWS = re.compile(r"\.elb\.([a-z0-9-]+\.)?amazonaws\.com(\.cn)?$")
"""How the names of AWS load balancers end: network ones with `elb` before the region."""
READYZ = (
    "where it asks /readyz, `load_balancer: {kind: health}` and API servers with "
    "--shutdown-delay-duration leave it before they stop"
)

UNKNOWN_CHECK = (
    "pawl could not read the load balancer's health check, and assumes that it checks /readyz and "
    f"reacts within {LoadBalancerConfig().detection_time:g} s. Otherwise set "
    "load_balancer.health_check and load_balancer.detection_time (interval times threshold)"
)

PROXY_NOTICES = 30.0
"""Seconds until kubespray's HAProxy on a node believes that an API server is back: two checks, 15 s
apart (v2.31, roles/kubernetes/node/templates/loadbalancer). Its nginx needs 10 s."""


def endpoint_of(server: str, api: ApiSeen) -> str:
    """Return where users connect: the kubeconfig's `server`, or kubeadm's controlPlaneEndpoint
    where that server is one control plane's own address."""
    own = {a for n in api.nodes for a in (n.address, n.name)}
    common, port = host_and_port(api.common)
    if host_and_port(server)[0] not in own or common in ("", *own, *LOOPBACK):
        return server
    return f"https://{api.common}" if port else f"https://{api.common}:6443"


def balancer_of(
    survey: Survey, planes: Sequence[Machine], given: tuple[str, str] | None
) -> tuple[dict[str, Any], dict[str, Any], list[str]]:
    """Return the section `api`; `load_balancer` with its host, where pawl can drive it; notes."""
    name, asked = host_and_port(survey.endpoint)
    port = next((host_and_port(s)[1] for s in survey.api.servers), 0) or 6443
    api: dict[str, Any] = {"endpoint": survey.endpoint}
    if port != 6443:
        api["port"] = port
    answering = {name, *survey.endpoint_addresses}
    address = given[1] if given else next(iter(survey.endpoint_addresses), name)
    seen = survey.hosts.get(address)
    for plane in planes:
        own = plane.seen.addresses if plane.seen else ()
        itself = bool(own) and seen is not None and seen.addresses == own  # by a public address
        if plane.address in answering or plane.name == name or itself:
            if len(planes) == 1:
                return api, {}, []
            if _proxied(survey, planes):
                return api, {"load_balancer": {"kind": "local", "detection_time": PROXY_NOTICES}}, [
                    "each node reaches the API by a proxy of its own; whoever else connects to "
                    f"{plane.name} itself waits while that is worked on"
                ]  # fmt: skip
            return api, {}, [
                f"no load balancer: the API's endpoint is {plane.name} itself, so its users wait "
                "while that is worked on"
            ]  # fmt: skip
        if plane.seen and (moving := answering & set(plane.seen.addresses)):
            movers = {p.seen.mover for p in planes if p.seen}
            moves = {"address": min(moving), "mover": movers.pop()} if len(movers) == 1 else {}
            moves = moves if all(moves.values()) else {}
            if (asked or 443) != port or _socket_and_backend(plane.seen, planes, port)[1]:
                check, notes = _health_check(plane.seen, planes, port)
                return api, {"load_balancer": {"kind": "health", **moves, **check}}, [
                    f"users reach the API at {name}, which {plane.name} has now, through the load "
                    "balancer on that control plane",
                    *notes,
                ]  # fmt: skip
            if moves:
                return api, {"load_balancer": {"kind": "address", **moves}}, [
                    f"users reach the API at {name}, which {plane.name} has now: it moves to "
                    "another control plane before an API server stops, and connections end then"
                ]  # fmt: skip
            return api, {}, [
                f"the API's endpoint {name} is an address that moves between control "
                f"planes ({plane.name} has it now); {READYZ}"
            ]  # fmt: skip
    section, why = _haproxy(seen, planes, port) if seen else ({}, "")
    if seen is None or why:
        why = why or survey.silent.get(address, "nobody could look at it")
        if AWS.search(name):
            why = "name it as `aws-nlb` or `aws-elb` and pawl can: docs/aws.md"
        again = ""
        if address in survey.silent and not AWS.search(name):
            again = ". Is it an HAProxy? Let pawl log in there, then `pawl init --force`"
        if seen and seen.balancer_file:
            again = ". Fix that and run `pawl init --force`, so that pawl can drain them"
        check, notes = _health_check(seen, planes, port)
        return api, {"load_balancer": {"kind": "health", **check}}, [
            f"pawl cannot drain API servers from the load balancer {address} ({why}){again}",
            *notes,
        ]  # fmt: skip
    name = given[0] if given else named(seen.name)
    if name in {p.name for p in planes}:
        name = f"{name}-lb"
    host = {"name": name, "address": address, "roles": ["load-balancer"]}
    notes = [
        f"{seen.mover} may move {address} to another machine: API servers are drained in the "
        f"HAProxy of {name} alone, which has it now"
    ]  # fmt: skip
    more = {"hosts": [host], "load_balancer": {"host": name, **section}}
    return api, more, notes if seen.mover else []


def _health_check(
    seen: HostSeen | None, planes: Sequence[Machine], port: int
) -> tuple[dict[str, Any], list[str]]:
    """Return the settings and notes for the health check of an HAProxy that pawl cannot drain."""
    backend = _socket_and_backend(seen, planes, port)[1] if seen else ""
    if seen is None or not backend:
        return {}, [UNKNOWN_CHECK]
    check = configfile.health_check(seen.balancer, backend)
    seconds = math.ceil(check.seconds)
    settings = {"health_check": check.target, "detection_time": seconds}
    note = f"backend {backend} in {seen.balancer_file} "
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


def _proxied(survey: Survey, planes: Sequence[Machine]) -> bool:
    """Return whether nodes that are no control planes ask the API at themselves."""
    own = {p.address for p in planes}
    asked = [host_and_port(h.asks)[0] for a, h in survey.hosts.items() if a not in own and h.asks]
    return bool(asked) and all(name in LOOPBACK for name in asked)


def _haproxy(seen: HostSeen, planes: Sequence[Machine], port: int) -> tuple[dict[str, str], str]:
    """Return the section `load_balancer` as far as it differs from the defaults, and "" or why pawl
    cannot drive it."""
    if not seen.balancer_file:
        return {}, "no HAProxy runs there as a unit"
    socket, backend = _socket_and_backend(seen, planes, port)
    if not socket:
        return {}, f"{seen.balancer_file} has no `stats socket PATH level admin`"
    if not backend:
        return {}, f"no backend in {seen.balancer_file} has a control plane with port {port}"
    if not seen.socat:
        return {}, "`socat` is not installed there"
    found = {"backend": backend, "socket": socket, "config": seen.balancer_file}
    defaults = msgspec.to_builtins(LoadBalancerConfig(host=""))
    return {key: value for key, value in found.items() if value != defaults[key]}, ""


def _socket_and_backend(seen: HostSeen, planes: Sequence[Machine], port: int) -> tuple[str, str]:
    """Return a host's socket for orders to its HAProxy, and the backend that holds the API servers;
    each is "" where there is none."""
    socket, backend, inside = "", "", ""
    names = {name for plane in planes for name in (plane.address, plane.name)}
    for line in seen.balancer.splitlines():
        match line.split():
            case ["stats", "socket", path, *_] if "level admin" in line and path.startswith("/"):
                socket = socket or path
            case ["backend" | "listen", name, *_]:
                inside = name
            case ["server", _, address, *_]:
                name, asked = host_and_port(address)
                mine = name in names or name.partition(".")[0] in names
                if mine and asked in (0, port):  # by other ports the same machines serve others
                    backend = backend or inside
    return socket, backend
