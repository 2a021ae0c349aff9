"""Turn Node objects into hosts, and verify that such a host is the node that it claims to be.

A kubelet reports its own addresses, so a compromised one can name any machine in known_hosts. pawl
therefore checks each new SSH connection before it runs any other command. The check relies on the
machine at that address, which has no reason to confirm another node's identity.
"""

import re
from collections import Counter
from collections.abc import Sequence

from pawl.core.adapters.hosts import scripts, unit_reader
from pawl.core.adapters.hosts.responses import parsing_output_of
from pawl.core.model.endpoints import is_ip
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, ETCD_POOL
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import ApiWorker, HostConfig

IDENTITY_SCRIPT = scripts.load("unit", "node_identity")
_NAME = re.compile(r"[A-Za-z0-9][\w.-]{0,252}", re.ASCII)
_RESERVED_POOLS = (CONTROL_PLANE_POOL, ETCD_POOL)


def api_workers(
    nodes: Sequence[NodePart], listed: Sequence[HostConfig], pool_label: str, layout: LayoutConfig
) -> list[ApiWorker]:
    """Return a host for each Linux worker node that does not use the name or an address of a
    `listed` host, sorted by name. Such a host only ever has the worker role."""
    names = {name for host in listed for name in (host.name, host.node_name)}
    addresses = {host.address for host in listed}

    def identity(node: NodePart) -> tuple[str, str]:
        return node.metadata.name.partition(".")[0], node.status.node_info.machine_id

    # "worker-1" and "worker-1.example" with the same machine ID would both pass on one host.
    claims = Counter(map(identity, nodes))
    files = tuple(
        layout.manifest_of(c) or layout.unit_of(c) for c in ("kubelet", "kube-apiserver", "etcd")
    )
    found = []
    for node in sorted(nodes, key=lambda n: n.metadata.name):
        name = node.metadata.name
        is_listed = name in names or any(
            a.address in addresses for a in node.status.addresses or ()
        )
        if is_listed or node.control_plane or node.special_type or not _NAME.fullmatch(name):
            continue
        pool = (node.metadata.labels or {}).get(pool_label, "")
        found.append(
            ApiWorker(
                name=name,
                address=node.address,
                roles=("worker",),
                pool=pool if _NAME.fullmatch(pool) and pool not in _RESERVED_POOLS else "default",
                machine_id=node.status.node_info.machine_id,
                is_ambiguous=claims[identity(node)] > 1,
                identity_files=files,
            )
        )
    return found


def identity_mismatch(worker: ApiWorker, output: str) -> str | None:
    """Return why the host that printed `output` (from `IDENTITY_SCRIPT`) is not this worker, or
    None if it is."""
    facts = [line.partition(" ")[::2] for line in output.splitlines()]
    names = [value.lower() for key, value in facts if key == "name"]
    with parsing_output_of(worker.name):
        flags = unit_reader.parse(output, worker.identity_files[0], "kubelet").flags()
    names += [flag.value.lower() for flag in flags if flag.name == "hostname-override"]
    if ("end", "") not in facts:
        return "its identity could not be read"
    if not is_ip(worker.address) and worker.address != worker.name:
        return "a DNS name that the kubelet chose could later resolve to another machine"
    if any(key == "control-plane" for key, _ in facts):
        return "it runs an API server or etcd"
    if not any(is_name_of_node(name, worker.name) for name in names):
        return "neither its hostname nor its kubelet's --hostname-override is the node's name"
    if ("machine-id", worker.machine_id) not in facts:
        return "its machine ID differs from the node's"
    return "another node has the same short name and machine ID" if worker.is_ambiguous else None


def is_name_of_node(name: str, node: str) -> bool:
    """Return whether a lowercase hostname matches a node name. One of them may have a domain
    suffix, which cloud providers often add."""
    return name in (node, node.partition(".")[0]) or name.partition(".")[0] == node
