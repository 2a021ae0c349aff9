"""Match the holder identities of leader election Leases to hosts."""

from collections.abc import Iterable, Sequence

from pawl.core.model.facts.cluster import Host, Node


def host_of(identity: str) -> str:
    """Return the short host name in a Lease's holderIdentity ("HOST_UUID"), or "" if the Lease has
    no holder."""
    return identity.partition("_")[0].partition(".")[0]


def belongs_to(identity: str, *names: str) -> bool:
    """Return whether the host name in a Lease's holderIdentity matches one of these names.

    The comparison ignores case, and the domain if only one side has it.
    """
    holder = identity.partition("_")[0].lower()
    return any(
        holder == name or (host_of(holder) == host_of(name) and not ("." in holder and "." in name))
        for name in map(str.lower, filter(None, names))
    )


def names_of(host: str, hosts: Sequence[Host], nodes: Iterable[Node]) -> tuple[str, ...]:
    """Return the names under which a host may appear in the holderIdentity of a leader election
    Lease.

    These are its name in pawl.yaml, its node name, and its hostname. The hostname is omitted if
    another host has the same one, as cloned machines do.
    """
    own = [h.hostname for h in hosts if h.name == host and h.hostname]
    others = {h.hostname for h in hosts if h.name != host}
    as_nodes = (n.name for n in nodes if (n.host or n.name) == host)
    return (host, *as_nodes, *(name for name in own if name not in others))
