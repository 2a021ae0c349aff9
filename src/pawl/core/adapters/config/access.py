"""Validates that pawl.yaml provides the SSH and etcd access that its other sections need."""

from collections.abc import Iterator, Mapping
from typing import Any

from pawl.core.adapters.config.semantics import as_list, section
from pawl.core.model.endpoints import host_and_port, is_host, with_port


def problems_of(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield an error message for each missing or contradictory access setting."""
    hosts = [h for h in as_list(data.get("hosts")) if isinstance(h, Mapping)]
    in_place = {str(role) for h in hosts for role in as_list(h.get("roles"))}
    grouped = {str(g.get("role")) for g in as_list(data.get("groups")) if isinstance(g, Mapping)}
    roles, balancer = in_place | grouped, section(data, "load_balancer")
    needs_ssh = {
        "hosts": hosts,
        "workers.from_api": section(data, "workers").get("from_api"),
        "load_balancer.address": balancer.get("address"),
    }
    if data.get("ssh") is None and (user := next((k for k, v in needs_ssh.items() if v), "")):
        yield f"ssh: is missing or empty, but `{user}` requires SSH; `ssh: {{}}` uses the defaults"
    if hosts and "control-plane" not in roles:
        yield _missing_role("control-plane")
    if "control-plane" in in_place and section(data, "api").get("direct") is False:
        yield "api.direct: must be true for control plane nodes in `hosts`; try ssh.forward"
    endpoints = as_list(section(data, "etcd").get("endpoints"))
    is_kubeadm = section(data, "layout").get("kind") == "kubeadm"
    if data.get("etcd") is None:
        # Restarting a control plane host may stop an etcd member, so pawl must check the quorum.
        # The API is down anyway while its only host restarts, but kubeadm also manages etcd.
        planes = sum("control-plane" in as_list(h.get("roles")) for h in hosts)
        is_exempt = planes == 1 and not is_kubeadm and "control-plane" not in grouped
        if "etcd" in roles or (planes and not is_exempt):
            yield "etcd: is missing; add `ca`, `cert` and `key`, so that pawl can check the quorum"
    elif "etcd" in in_place:
        if endpoints and "etcd" not in grouped:
            yield "etcd.endpoints: is not used, because the members are in `hosts`; remove it"
    elif not endpoints and "control-plane" in in_place and "etcd" not in grouped:
        yield _missing_role("etcd")
    elif not endpoints and (not is_kubeadm or "etcd" in grouped):
        yield "etcd.endpoints: is missing; list the client URL of each member"
    for index, url in enumerate(endpoints):
        if not is_etcd_url(str(url)):
            yield f"etcd.endpoints[{index}]: `{url}` is not valid; expected https://HOST:2379"
        elif url in endpoints[:index]:
            yield f"etcd.endpoints[{index}]: `{url}` is listed twice; remove one entry"


def is_etcd_url(url: str) -> bool:
    """Return whether the text has the form https://HOST:PORT."""
    host, port = host_and_port(url)
    return is_host(host) and url.lower() == f"https://{with_port(host, port)}"


def _missing_role(role: str) -> str:
    return f"hosts: no host has the role `{role}`; add it to the `roles` of its hosts"
