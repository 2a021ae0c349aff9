"""What a well-formed pawl.yaml may still get wrong: names, roles, files beside it, endpoints.

Works on the raw mapping, so that these mistakes are told together with the structural ones; a
part that is malformed is passed over here, for the other walk has named it already.
"""

from __future__ import annotations

import contextlib
import ipaddress
import posixpath
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec

from pawl.adapters.config.structure import local_places, nearest
from pawl.model.actions import KINDS
from pawl.model.dates import is_iso_date
from pawl.model.endpoints import is_ip
from pawl.model.facts.add_ons import name_of
from pawl.model.settings.add_ons import VERSION, AddOnConfig
from pawl.model.settings.config import CLUSTER_NAME, Config
from pawl.model.settings.layout import COMPONENTS
from pawl.model.settings.schedule import Freeze, Window
from pawl.model.version import reported
from pawl.rules import windows

_PRIVATE = tuple(
    ipaddress.ip_network(n)
    for n in ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "198.18.0.0/15")
)
"""RFC 1918, and RFC 2544's addresses for labs."""
_WORKLOAD = re.compile(r"[a-z0-9-]+/(DaemonSet|Deployment|StatefulSet)/[a-z0-9][a-z0-9.-]*")


def resolved(base: Path, given: str) -> Path:
    """`given` as an absolute path: "~" is the user's home, relative is beside the file."""
    try:
        return Path(base, Path(given).expanduser())
    except RuntimeError as error:
        raise ValueError(f"the home directory in `{given}` belongs to no known user") from error


def problems_of(data: Mapping[str, Any], base: Path) -> list[str]:
    """Every semantic mistake, as sentences."""
    hosts = [h for h in listed(data.get("hosts")) if isinstance(h, Mapping)]
    return [
        *_cluster(data.get("cluster")),
        *_store(data.get("store")),
        *_hosts(hosts),
        *_plain_files(data, base),
        *_ssh(section(data, "ssh")),
        *_api(section(data, "api")),
        *_balancer(data, hosts),
        *_layout(section(data, "layout")),
        *_add_ons(listed(data.get("add_ons"))),
        *_packages(section(data, "artifacts")),
        *_machines(section(data, "machines"), section(data, "aws")),
        *_durations(section(section(data, "policy"), "durations")),
        *schedule_problems(section(data, "policy"), "policy."),
        *_watch(section(data, "watch")),
        *page_problems(section(data, "page")),
        *_metrics(section(data, "metrics")),
    ]


def section(data: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    value = data.get(name)
    return value if isinstance(value, Mapping) else {}


def listed(value: object) -> list[Any]:
    return list(value) if isinstance(value, list | tuple) else []


def _store(url: object) -> Iterator[str]:
    if not isinstance(url, str) or not url:
        return
    parts = urlsplit(url)
    if parts.scheme not in ("postgresql", "postgres"):
        yield f"store: `{url}` is no database; write postgresql://pawl@db.example/pawl"
    elif parts.password or "password=" in parts.query:
        yield (
            "store: holds a password, and pawl.yaml no secrets; write it into ~/.pgpass, or into "
            "a file that ?passfile=/etc/pawl/pgpass names"
        )


def _cluster(name: object) -> Iterator[str]:
    if isinstance(name, str) and not CLUSTER_NAME.fullmatch(name):
        yield (
            f"cluster: `{name}` cannot be part of a file's name; take up to 63 letters, digits, "
            "`.`, `_` and `-`, the first a letter or digit"
        )


def _hosts(hosts: list[Mapping[str, Any]]) -> Iterator[str]:
    if not hosts:
        yield "hosts: names no host; list at least one, with `name`, `address` and `roles`"
        return
    for key, fix in (
        ("name", "give each host its own name"),
        ("address", "two hosts cannot share an address; correct one"),
    ):
        counted = Counter(str(h[key]) for h in hosts if h.get(key))
        for value, times in counted.items():
            if times > 1:
                places = [i for i, h in enumerate(hosts) if str(h.get(key)) == value]
                where = " and ".join(f"hosts[{i}]" for i in places)
                yield f"{where}: have the same {key} `{value}`; {fix}"
    nodes = Counter(str(h.get("node") or h.get("name")) for h in hosts if h.get("name"))
    for value, times in nodes.items():
        if times > 1 and any(h.get("node") == value for h in hosts):
            yield f"hosts: {times} hosts have the node name `{value}`; each needs its own `node`"
    roles = {role for h in hosts for role in listed(h.get("roles")) if isinstance(role, str)}
    for role in ("etcd", "control-plane"):
        if role not in roles:
            yield f"hosts: no host has the role `{role}`; add it to the `roles` of its hosts"
    for index, host in enumerate(hosts):
        if host.get("roles") == []:
            yield f"hosts[{index}].roles: is empty; a host without a role is never touched"


def _plain_files(data: Mapping[str, Any], base: Path) -> Iterator[str]:
    for place, given, kind in local_places(data, Config):
        if kind == "file" and not (path := resolved(base, given)).is_file():
            yield f"{place}: no file at {path}; correct the path"


def _ssh(ssh: Mapping[str, Any]) -> Iterator[str]:
    if ssh and not (ssh.get("key") or ssh.get("agent") or ssh.get("config")):
        yield "ssh.key: is missing; name a private key, or set `agent: true`"
    jump = ssh.get("jump")
    if isinstance(jump, str) and jump and not (is_endpoint(jump) or is_endpoint(f"{jump}:22")):
        yield f"ssh.jump: `{jump}` is no host; write USER@HOST:PORT"


def _api(api: Mapping[str, Any]) -> Iterator[str]:
    endpoint = api.get("endpoint")
    if not isinstance(endpoint, str):
        return
    try:
        url = urlsplit(endpoint)
        host, port = url.hostname, url.port
    except ValueError as error:
        yield f"api.endpoint: `{endpoint}` is not a URL ({error}); write https://HOST:6443"
        return
    if url.scheme != "https":
        yield (
            f"api.endpoint: `{endpoint}` is not https; pawl speaks only TLS to the API, "
            f"write https://{host or 'HOST'}:{port or 6443}"
        )
    elif not host:
        yield f"api.endpoint: `{endpoint}` names no host; write https://HOST:6443"


def _balancer(data: Mapping[str, Any], hosts: list[Mapping[str, Any]]) -> Iterator[str]:
    balancer = section(data, "load_balancer")
    name = balancer.get("host", "")
    if not isinstance(name, str) or (not name and not balancer):
        return
    kind = balancer.get("kind", "haproxy")
    if kind in ("aws-nlb", "aws-elb") and not balancer.get("name"):
        what = "the target group's ARN" if kind == "aws-nlb" else "the classic load balancer"
        yield f"load_balancer.name: is missing; name {what}"
    if kind != "haproxy":
        if name:
            yield f"load_balancer.host: one of the kind `{kind}` has none; leave `host` out"
        moves = kind == "address" or (kind == "health" and balancer.get("address"))
        if moves and not is_ip(str(balancer.get("address"))):
            yield "load_balancer.address: name the IP address that moves between control planes"
        return
    if not name:
        yield "load_balancer.host: name the HAProxy's machine in `hosts`"
        return
    names = [str(h.get("name")) for h in hosts]
    if name not in names:
        yield f"load_balancer.host: no host is named `{name}`; {nearest(name, names)}"


def _layout(layout: Mapping[str, Any]) -> Iterator[str]:
    for key in ("flags", "unit"):
        given = layout.get(key)
        if isinstance(given, str) and "{component}" not in given:
            yield (
                f"layout.{key}: `{given}` is the same for all components; "
                "put `{component}` where the component's name stands"
            )
    epoch = layout.get("epoch")
    if isinstance(epoch, str) and "{cluster}" not in epoch:
        yield (
            f"layout.epoch: `{epoch}` is the same for all clusters; put `{{cluster}}` where the "
            "cluster's name stands"
        )
    for key in ("root", "flags", "etcd_flags", "epoch"):
        given = layout.get(key)
        if isinstance(given, str) and not given.startswith("/"):
            yield f"layout.{key}: `{given}` is a path on the hosts and must start with /"
    for name, program in section(layout, "programs").items():
        yield from _program(f"layout.programs.{name}", str(name), program)


def _program(where: str, name: str, program: object) -> Iterator[str]:
    if name not in COMPONENTS:
        yield f"{where}: is no component; {nearest(name, COMPONENTS)}"
    if not isinstance(program, Mapping):
        return
    for key in ("file", "flags"):
        given = program.get(key)
        if isinstance(given, str) and not given.startswith("/"):
            yield f"{where}.{key}: `{given}` is a path on the hosts and must start with /"
    if name != "etcd" and "flags" not in program:
        yield f"{where}.flags: is missing; set it to the unit's EnvironmentFile"
    file = program.get("file")
    if isinstance(file, str) and posixpath.basename(file) != name:
        yield f"{where}.file: `{file}` is another program; it must end in /{name}"


def _packages(artifacts: Mapping[str, Any]) -> Iterator[str]:
    place = artifacts.get("packages")
    if not isinstance(place, str):
        return
    try:
        url = urlsplit(place)
        host = url.hostname or ""
    except ValueError as error:
        yield f"artifacts.packages: `{place}` is not a URL ({error}); write https://HOST/PATH"
        return
    if not place:
        yield "artifacts.packages: is empty; name a repository or a directory, or leave it out"
    elif is_address(place) and (url.scheme not in ("http", "https") or not host):
        yield f"artifacts.packages: `{place}` is not a URL; write https://HOST/PATH"
    elif url.username or url.password:
        yield "artifacts.packages: holds a password; name a place that asks for none"
    elif url.scheme == "http" and not is_private(host):
        yield (
            f"artifacts.packages: `{place}` is not https, and plain HTTP is allowed only for "
            "loopback and private IP addresses; use https or a local directory"
        )


def _watch(watch: Mapping[str, Any]) -> Iterator[str]:
    deadline = watch.get("deadline")
    if isinstance(deadline, str) and deadline and not is_iso_date(deadline):
        yield f"watch.deadline: `{deadline}` is no day; write it as 2027-01-31, in quotes"
    listen = watch.get("listen")
    if isinstance(listen, str) and listen and not is_endpoint(listen):
        yield f"watch.listen: `{listen}` is no address and port; write 127.0.0.1:9464"
    named = [n for n in listed(watch.get("notifiers")) if isinstance(n, Mapping)]
    counted = Counter(str(n.get("name")) for n in named if n.get("name"))
    for name, times in counted.items():
        if times > 1:
            yield f"watch.notifiers: {times} are named `{name}`; give each its own name"
        if " " in name:
            yield f"watch.notifiers: the name `{name}` has a blank; take it out"
    kinds = {str(n.get("name")): n.get("kind") for n in named}
    for index, reader in enumerate(listed(watch.get("runs"))):
        name = str(reader.get("notifier")) if isinstance(reader, Mapping) else ""
        if name and name not in kinds:
            known = nearest(name, kinds)
            yield f"watch.runs[{index}].notifier: no notifier is named `{name}`; {known}"
        elif name and kinds[name] == "email" and not reader.get("to"):
            yield f"watch.runs[{index}].to: is missing; e-mail needs an address"


def is_endpoint(text: str) -> bool:
    try:
        parts = urlsplit(f"//{text}")
        return bool(parts.hostname) and parts.port is not None
    except ValueError:
        return False


def _machines(machines: Mapping[str, Any], aws: Mapping[str, Any]) -> Iterator[str]:
    if machines.get("provider") == "lab" and not machines.get("lab"):
        yield "machines.lab: is missing; with `provider: lab` name the lab (`pawl lab list`)"
    if machines.get("provider") == "terraform" and not machines.get("terraform"):
        yield (
            "machines.terraform: is missing; with `provider: terraform` name the root module in "
            "`machines.terraform.directory`"
        )
    terraform = section(machines, "terraform")
    if terraform and terraform.get("command") == []:
        yield "machines.terraform.command: is empty; write [terraform] or [tofu]"
    if terraform.get("directory") == "":
        yield "machines.terraform.directory: is empty; name the root module"
    groups = [g for g in listed(aws.get("groups")) if isinstance(g, Mapping)]
    if machines.get("provider") == "aws" and not groups:
        yield "aws.groups: is missing; with `provider: aws` name the Auto Scaling groups"
    for (role, pool), times in Counter(
        (str(g.get("role")), str(g.get("pool", "default"))) for g in groups
    ).items():
        if times > 1:
            yield f"aws.groups: {times} are for {role} of the pool {pool}; give each its own pool"


def _add_ons(add_ons: list[Any]) -> Iterator[str]:
    names: set[str] = set()
    for index, each in enumerate(add_ons):
        with contextlib.suppress(msgspec.ValidationError):
            own, at = msgspec.convert(each, AddOnConfig), f"add_ons[{index}]"
            if not _WORKLOAD.fullmatch(own.workload):
                yield (
                    f"{at}.workload: `{own.workload}` is not NAMESPACE/KIND/NAME of a DaemonSet, "
                    "Deployment or StatefulSet; write kube-system/DaemonSet/cilium"
                )
            if (name := name_of(own.workload)) in names:
                yield f"{at}.workload: `{name}` is named twice; leave one out"
            names.add(name)
            if reported(own.version) != own.release:
                yield f"{at}.version: `{own.version}` is no release; write one such as 1.18.3"
            if not any(VERSION in word for word in own.install):
                yield (
                    f"{at}.install: has no {VERSION}, so it could not install the old release "
                    f'again; write "{VERSION}" where the release stands'
                )
            if not own.dry_run:
                yield f"{at}.dry_run: is empty; name what keeps the command from changing anything"


def _durations(durations: Mapping[str, Any]) -> Iterator[str]:
    for kind in durations:
        if kind not in KINDS:
            yield f"policy.durations.{kind}: no step is of this kind; {nearest(kind, KINDS)}"


def schedule_problems(data: Mapping[str, Any], place: str) -> Iterator[str]:
    """Yield what is wrong with the lists `window` and `freeze` of a section."""
    for index, each in enumerate(listed(data.get("window"))):
        with contextlib.suppress(msgspec.ValidationError):
            window = msgspec.convert(each, Window)
            yield from (f"{place}window[{index}].{m}" for m in windows.mistakes(window))
    for index, each in enumerate(listed(data.get("freeze"))):
        with contextlib.suppress(msgspec.ValidationError):
            freeze = msgspec.convert(each, Freeze)
            yield from (f"{place}freeze[{index}].{m}" for m in windows.freeze_mistakes(freeze))


def _metrics(metrics: Mapping[str, Any]) -> Iterator[str]:
    secret = next((key for key in ("token_file", "password_file") if metrics.get(key)), "")
    for key in ("url", "alertmanager"):
        given = metrics.get(key)
        if not isinstance(given, str) or not given:
            continue
        try:
            url = urlsplit(given)
            _ = url.port
        except ValueError as error:
            yield f"metrics.{key}: `{given}` is not a URL ({error}); write https://HOST:PORT"
            continue
        if url.scheme not in ("http", "https") or not url.hostname:
            yield f"metrics.{key}: `{given}` is not a URL; write https://HOST:PORT"
        elif url.username or url.password:
            yield f"metrics.{key}: holds a password; write it into a file (`user`, `password_file`)"
        elif secret and url.scheme != "https" and not is_loopback(url.hostname):
            yield (
                f"metrics.{key}: `{given}` is not https, so everybody on the way could read the "
                f"{secret.removesuffix('_file')}; use https, or leave out `{secret}`"
            )
    if bool(metrics.get("cert")) != bool(metrics.get("key")):
        yield "metrics.cert: a client certificate needs both `cert` and `key`"
    if bool(metrics.get("user")) != bool(metrics.get("password_file")):
        yield "metrics.user: basic authentication needs both `user` and `password_file`"
    elif metrics.get("user") and metrics.get("token_file"):
        yield "metrics.user: give a password or a token (`token_file`), not both"


def is_address(place: str) -> bool:
    """Whether it is asked over a network, rather than a directory of this machine."""
    return "://" in place


def is_private(host: str) -> bool:
    """Whether a URL's host is this machine, or an address that no public network leads to."""
    try:
        return is_loopback(host) or any(ipaddress.ip_address(host) in n for n in _PRIVATE)
    except ValueError:
        return False


def is_loopback(host: str) -> bool:
    """Whether a URL's host is this very machine."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def page_problems(page: Mapping[str, Any]) -> Iterator[str]:
    """Yield what is wrong with a section `page`."""
    listen, url = page.get("listen"), page.get("url")
    if isinstance(listen, str) and not is_endpoint(listen):
        yield f"page.listen: `{listen}` is no address and port; write 127.0.0.1:8484"
    if isinstance(url, str) and url and not url.startswith(("https://", "http://")):
        yield f"page.url: `{url}` is no URL; write https://pawl.example.com"
    elif isinstance(url, str) and "/" in url.partition("://")[2].strip("/"):
        yield f"page.url: `{url}` has a path; the page needs a host name of its own"
    for key in ("trusted_proxies", "scrapers"):
        for index, each in enumerate(listed(page.get(key))):
            try:
                ipaddress.ip_network(str(each))
            except ValueError:
                yield (
                    f"page.{key}[{index}]: `{each}` is no address or network; write 10.0.0.5 or "
                    "10.0.0.0/28"
                )
    if not listed(page.get("trusted_proxies")) and (page.get("approve") or page.get("operate")):
        yield "page.trusted_proxies: is missing; without it nobody is signed in, and none may act"
    if page.get("two_people") and not page.get("user_header"):
        yield (
            "page.user_header: is missing; with `two_people` name the header that has people's "
            "names as `pawl plan` writes them down, for X-Forwarded-User often holds an id"
        )
