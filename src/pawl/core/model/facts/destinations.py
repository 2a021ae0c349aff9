"""The hosts to which the cluster's settings direct connections."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from pawl.core.model.endpoints import is_ip
from pawl.core.model.facts.fact import Fact

_HOST = r"\[[0-9a-f:.]{2,45}\]|[a-z0-9][a-z0-9.-]{0,252}"
_IN_URL = re.compile(rf"(?://|@)({_HOST})")
_WITH_PORT = re.compile(rf"(?<![\w.-])({_HOST}):\d{{2,5}}(?!\w)")
_WHOLE_VALUE = re.compile(
    r"""(?:\A|[:=][ \t]{0,40})["']?([0-9a-f:.]{3,45})(?![\w./\]-]|:\w|, ?\d)"""
)
_HOST_FIELDS = ("server", "externalName")
"""The fields of API objects in which a bare name is a host, such as that of an NFS volume."""
_BOOKKEEPING = ("metadata", "status")


class Destinations(Fact, frozen=True, kw_only=True):
    """The destinations in the settings that are stored outside pawl.yaml and the hosts.

    Attributes:
        uses: The addresses and names in each setting, such as "ConfigMap kube-system/kube-proxy".
        node_addresses: All addresses and names of each node, by node name.
        unread: Why some settings could not be read, or "".
    """

    uses: dict[str, frozenset[str]] = {}
    node_addresses: dict[str, tuple[str, ...]] = {}
    unread: str = ""


def hosts_in(value: object) -> frozenset[str]:
    """Return the destinations in the strings of a JSON value.

    An entry in a list of bare addresses, such as `certSANs` or `NO_PROXY`, is no destination.
    """
    found: set[str] = set()
    for text in map(str.lower, _strings(value)):
        found.update(host.strip("[].") for host in _IN_URL.findall(text) + _WITH_PORT.findall(text))
        found.update(filter(is_ip, _WHOLE_VALUE.findall(text)))
    return frozenset(found - {""})


def hosts_in_object(kind: str, item: Mapping[str, Any]) -> Iterator[tuple[str, frozenset[str]]]:
    """Yield an API object's name with its destinations, if it has any that nothing updates."""
    metadata = item.get("metadata", {})
    name = "/".join(filter(None, (metadata.get("namespace"), metadata.get("name"))))
    content = {key: value for key, value in item.items() if key not in _BOOKKEEPING}
    if kind == "EndpointSlice":
        # A controller maintains each endpoint that refers to a pod or a node, and the API servers
        # maintain their own.
        endpoints = () if name == "default/kubernetes" else item.get("endpoints") or ()
        content = {"endpoints": [e.get("addresses") for e in endpoints if not e.get("targetRef")]}
    if hosts := hosts_in(content):
        yield f"{kind} {name}", hosts


def _strings(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict):
        yield from (f"//{value[key]}" for key in _HOST_FIELDS if isinstance(value.get(key), str))
        yield from _strings([*value.values()])
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _strings(item)
