"""The contents of the operator's Kubespray inventory and checkout."""

import json
import re

from msgspec.structs import replace

from pawl.core.model.facts.fact import Fact
from pawl.core.model.version import Version

API_SERVER_ARGS = "kube_kubeadm_apiserver_extra_args"
GROUPS = ("etcd", "k8s_cluster", "kube_control_plane")
"""The inventory groups whose hosts read the variables that pawl sets."""
Variables = dict[str, str | dict[str, str]]
"""Inventory variables to set. The entries of a mapping are added to its existing entries."""
INVENTORY_UPDATED = "inventory updated"
"""The milestone of a step after which the inventory has all of the step's variables."""


def as_yaml(value: str) -> str:
    """Quote a value unless YAML reads it as a string. Without quotes, 3.10 would become 3.1."""
    is_string = re.fullmatch(r"v?\d+\.\d+\.\d+|\d+s|sha256:\w+", value)
    return value if is_string else json.dumps(value)


def yaml_lines(variables: Variables) -> list[str]:
    """Return the lines that define the variables in a YAML file."""
    lines = []
    for name, value in variables.items():
        if isinstance(value, str):
            lines.append(f"{name}: {as_yaml(value)}")
        else:
            lines += [f"{name}:", *(f"  {key}: {as_yaml(entry)}" for key, entry in value.items())]
    return lines


class Kubespray(Fact, frozen=True, kw_only=True):
    """The versions that Kubespray can install, and the variables that select them.

    Attributes:
        releases: The releases for which the checkout has checksums, keyed by the variable that
            selects one, such as "etcd_version". It is empty without a checkout.
        prefix: The prefix of versions, which is "v" before Kubespray 2.28. None means unknown.
        hosts: The groups and variables of each cluster host. It is empty without an inventory.
            The values can be secrets.
    """

    releases: dict[str, frozenset[Version]] = {}
    prefix: str | None = None
    hosts: tuple[tuple[frozenset[str], dict[str, str]], ...] = ()

    def outdated(self, variables: Variables) -> list[str]:
        """Return the names of the variables that have another value on at least one host."""
        names = []
        for name, value in variables.items():
            if isinstance(value, str):
                is_current = self.values(name) == {value}
            else:
                entries = {f"{key}={entry}" for key, entry in value.items()}
                is_current = all(entries <= set(text.split()) for text in self.values(name))
            if not is_current:
                names.append(name)
        return names

    def with_variables(self, variables: Variables) -> Kubespray:
        """Predict the inventory after the variables have been set for all hosts."""
        texts = {
            name: value
            if isinstance(value, str)
            else " ".join(f"{k}={v}" for k, v in value.items())
            for name, value in variables.items()
        }
        return replace(self, hosts=tuple((groups, found | texts) for groups, found in self.hosts))

    def values(self, variable: str) -> set[str]:
        """Return a variable's values on the hosts that use it, with "" where it is not set."""
        group = "etcd" if variable.startswith("etcd_") else "k8s_cluster"
        group = "kube_control_plane" if variable == API_SERVER_ARGS else group
        return {found.get(variable, "") for groups, found in self.hosts if group in groups} or {""}
