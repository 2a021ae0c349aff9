"""Identify the cluster's main etcd on hosts that also run a separate etcd for events.

With `etcd_events_cluster_enabled`, kubespray installs a second instance, `etcd-events.service`,
which uses the same binary.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from pawl.app.discovery.hosts import DiscoveredHost
from pawl.core.model.endpoints import host_and_port
from pawl.core.model.facts.survey import SurveyedComponent

CLIENT_URLS_FLAG = "--listen-client-urls"


def select_main_etcd(
    hosts: Sequence[DiscoveredHost],
) -> tuple[list[DiscoveredHost], list[str], list[str]]:
    """Drop every etcd instance that the API servers' `--etcd-servers` flag does not refer to.

    Returns:
        The hosts with at most one etcd instance each, an error for each host whose main instance is
            ambiguous, and notes about the dropped instances.
    """
    api_etcd_ports = {
        port
        for m in hosts
        if (server := m.find_component("kube-apiserver"))
        for port in _ports(server, "--etcd-servers")
    }
    filtered: list[DiscoveredHost] = []
    reasons: list[str] = []
    hosts_by_unit: dict[str, list[str]] = {}
    for machine in hosts:
        surveyed = machine.surveyed
        instances = [p for p in surveyed.components if p.component == "etcd"] if surveyed else []
        if surveyed and "etcd" in machine.roles and len(instances) > 1:
            matching = [p for p in instances if _ports(p, CLIENT_URLS_FLAG) & api_etcd_ports]
            if len(matching) != 1:
                units = " and ".join(p.unit for p in instances)
                reasons.append(
                    f"{machine.name} runs {units}, and their {CLIENT_URLS_FLAG} do not identify "
                    "which instance "
                    "the API servers use in --etcd-servers"
                )
            secondary = [p for p in instances if p is not (matching or instances)[0]]
            for instance in secondary:
                hosts_by_unit.setdefault(instance.unit, []).append(machine.name)
            components = tuple(p for p in surveyed.components if p not in secondary)
            machine = replace(machine, surveyed=replace(surveyed, components=components))
        filtered.append(machine)
    notes = [
        f"{unit} on {', '.join(names)} is a separate etcd instance, which pawl does not manage"
        for unit, names in hosts_by_unit.items()
    ]
    return filtered, reasons, notes


def _ports(instance: SurveyedComponent, flag: str) -> set[int]:
    return {host_and_port(url)[1] or 2379 for url in instance.flag(flag).split(",") if url}
