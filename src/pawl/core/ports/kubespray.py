"""The interface to the operator's Kubespray inventory."""

from typing import Protocol

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.kubespray import Kubespray, Variables


class KubesprayInventory(Protocol):
    def read(self, state: ClusterState) -> Kubespray:
        """Read the inventory, and the releases that the checkout has for this cluster's hosts.
        Raises `ConfigError`."""
        ...

    def diffs(self, state: ClusterState, variables: Variables) -> dict[str, list[str]]:
        """Return what `write` would change, by path within the inventory's directory. Raises
        `ConfigError`, also if the inventory may describe another cluster."""
        ...

    def write(self, state: ClusterState, variables: Variables) -> None:
        """Set these variables for all hosts, except where a definition cannot be edited or another
        cluster may read it. Raises `ConfigError` like `diffs`."""
        ...
