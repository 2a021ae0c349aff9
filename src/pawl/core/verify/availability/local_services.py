"""Follows the Services with `externalTrafficPolicy: Local`, and the nodes of load balancers."""

from pawl.core.model.kube.external_traffic import Exclusion, unused_nodes
from pawl.core.ports.watch import WatchedController, WatchedNode, WatchedService


class LocalServices:
    """Collects the inputs of `pawl.core.model.kube.external_traffic` from watch events."""

    def __init__(self) -> None:
        self.served_from: dict[str, frozenset[str]] = {}
        """For each such Service, the last nodes on which its load balancer had an endpoint."""
        self._exclusions: dict[str, Exclusion] = {}
        self._ignoring_speakers: set[str] = set()

    def update(self, old: object, new: object) -> list[str]:
        """Apply the change of a watched object, and return the Services that it may affect."""
        match new or old:
            case WatchedService(name=name, needs_local_endpoint=is_local):
                if new and is_local:
                    self.served_from.setdefault(name, frozenset())
                    return [name]
                return [] if self.served_from.pop(name, None) is None else [name]
            case WatchedNode(name=name, exclusion=exclusion) if new:
                self._exclusions[name] = exclusion
            case WatchedNode(name=name):
                del self._exclusions[name]
            case WatchedController(name=name, ignores_exclusion=True) if new:
                self._ignoring_speakers.add(name)
            case WatchedController(name=name) if name in self._ignoring_speakers:
                self._ignoring_speakers.remove(name)
            case _:
                return []
        return list(self.served_from)

    def unused_nodes(self) -> frozenset[str]:
        """Return the nodes whose endpoints get no traffic from a load balancer."""
        return unused_nodes(self._exclusions, is_ignored=bool(self._ignoring_speakers))

    def permanently_unused_nodes(self) -> set[str]:
        """Return the nodes that load balancers will not use, even after their maintenance."""
        return {name for name in self.unused_nodes() if self._exclusions[name] == "permanent"}
