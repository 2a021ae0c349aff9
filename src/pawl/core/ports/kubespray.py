"""The interface to the operator's Kubespray inventory."""

from typing import Protocol

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.kubespray import Kubespray, Variables


class KubesprayInventory(Protocol):
    def read(self, state: ClusterState) -> Kubespray:
        """Read the inventory, and the releases that the checkout has for this cluster's hosts.
        Raises `ConfigError`."""
        ...

    def write(self, variables: Variables) -> None:
        """Set these variables for all hosts, except where a definition cannot be edited. Raises
        `ConfigError`."""
        ...
