"""The input of a rehearsal: an etcd snapshot, and the binaries and flags of each version."""

import msgspec


class Component(msgspec.Struct, frozen=True, kw_only=True):
    """One control plane component at one version.

    Attributes:
        version: The version of the binary, such as "1.34.3".
        binary: The absolute path of the binary on this machine.
        flags: The flags that the cluster uses or that the plan would set, without the program name.
            The rehearsal replaces the flags that refer to keys, addresses and external services.
        files: The content of the configuration files, keyed by their path on the cluster's host.
            This includes the files that an admission configuration refers to with `path`. Never
            include a file that contains a key or a token.
    """

    version: str
    binary: str
    flags: tuple[str, ...] = ()
    files: dict[str, bytes] = {}


class ControlPlane(msgspec.Struct, frozen=True, kw_only=True):
    """The Kubernetes components that run together."""

    api_server: Component
    controller_manager: Component
    scheduler: Component

    def by_name(self) -> dict[str, Component]:
        """Return the components, keyed by the name of their binary."""
        return {
            "kube-apiserver": self.api_server,
            "kube-controller-manager": self.controller_manager,
            "kube-scheduler": self.scheduler,
        }


class Hop(msgspec.Struct, frozen=True, kw_only=True):
    """One upgrade, which starts from the target of the previous hop.

    Attributes:
        first_api_server: The new API server as the plan first starts it, while the old controllers
            still run. Its flags include `--emulated-version` if the plan uses emulation.
        target: The control plane at the end of the hop.
    """

    first_api_server: Component
    target: ControlPlane


class Inputs(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that a rehearsal needs. Paths are absolute paths on this machine.

    Attributes:
        snapshot: A file that `etcdctl snapshot save` or pawl wrote. It is never modified.
        etcd: The etcd binary, in the version that the cluster runs.
        etcdutl: The `etcdutl` binary of that release (`etcdctl` for etcd 3.4).
        current: The control plane that the cluster runs now.
        hops: The upgrades in order. Without any, only the rollback is rehearsed.
        rollback: The control planes that a rollback from `current` runs, in order.
        defaulted_fields: The names of the fields that `current` sets by default. Their loss in
            such a rollback is not reported.
        machine_ids: The `status.nodeInfo.machineID` of the cluster's nodes. A snapshot that has
            none of them belongs to another cluster. If this is empty, any snapshot is accepted.
    """

    snapshot: str
    etcd: str
    etcdutl: str
    current: ControlPlane
    hops: tuple[Hop, ...] = ()
    rollback: tuple[ControlPlane, ...] = ()
    defaulted_fields: frozenset[str] = frozenset()
    machine_ids: frozenset[str] = frozenset()
