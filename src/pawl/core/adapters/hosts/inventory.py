"""The inventory of hosts, from pawl.yaml, the machine groups, `etcd.endpoints` and the API."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence

from pawl.core.adapters.etcd.endpoints import EtcdEndpoints
from pawl.core.model.endpoints import is_host
from pawl.core.model.errors import PawlError, Unreachable
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.groups import Group
from pawl.core.model.settings.machines import ApiWorker, GroupHost, HostConfig, Role
from pawl.core.ports.groups import GroupDriver


class Inventory:
    """Maps host names to addresses and roles. All of pawl's clients for one cluster share one
    instance.

    Attributes:
        machine_ids: The ID of every machine that a group has reported, including deleted ones.
        verified: The `Host.verified_address` of each worker that has passed the identity check.
    """

    def __init__(
        self,
        hosts: Sequence[HostConfig],
        groups: Mapping[str, GroupDriver] = frozendict(),
        etcd: EtcdEndpoints | None = None,
    ) -> None:
        self._configured = tuple(hosts)
        self._drivers = groups
        self._etcd = etcd or EtcdEndpoints(())
        self._grouped: dict[str, list[GroupHost]] = {name: [] for name in groups}
        self._from_api: Sequence[HostConfig] = ()
        self._hosts = {h.name: h for h in hosts}
        self.machine_ids: set[str] = set()
        self.verified: dict[str, str] = {}

    async def refresh(self) -> tuple[tuple[Group, ...], tuple[Unread, ...]]:
        """Query the machine groups and resolve the etcd endpoints.

        Returns:
            The groups that could be read, and the errors. A group that could not be read keeps its
                previous hosts.
        """
        errors: list[str] = []

        async def describe(name: str) -> Group | None:
            try:
                group = await self._drivers[name].describe()
            except PawlError as error:
                errors.append(f"group {name}: {error}")
                return None
            self._grouped[name] = _hosts_of(group, self._grouped[name])
            self.machine_ids.update(m.id for m in group.machines)
            return group

        await self._etcd.resolve()
        groups = tuple(filter(None, await asyncio.gather(*map(describe, self._drivers))))
        self._merge()
        errors += self._conflicts()
        return groups, tuple(Unread(source="machines", why=why) for why in errors)

    def set_api_hosts(self, hosts: Sequence[HostConfig]) -> None:
        """Replace the hosts that were read from the Kubernetes API."""
        self._from_api = hosts
        self._merge()

    def _merge(self) -> None:
        hosts: dict[str, HostConfig] = {}
        for host in self._etcd.assign((*self.listed(), *self._from_api)):
            hosts.setdefault(host.name, host)
        self._hosts = hosts

    def _conflicts(self) -> Iterator[str]:
        taken = {text for h in self._configured for text in (h.name, h.address)}
        for host in (h for hosts in self._grouped.values() for h in hosts):
            if taken & {host.name, host.address}:
                yield (
                    f"{host.name} ({host.address}) is in the group {host.group} and in `hosts`; "
                    "remove it from `hosts` in pawl.yaml"
                )

    def all(self) -> tuple[HostConfig, ...]:
        return tuple(self._hosts.values())

    def get(self, name: str) -> HostConfig | None:
        return self._hosts.get(name)

    def listed(self) -> tuple[HostConfig, ...]:
        """Return the hosts from pawl.yaml and the machine groups, whose addresses are trusted."""
        return (*self._configured, *(h for hosts in self._grouped.values() for h in hosts))

    def with_role(self, role: Role) -> tuple[HostConfig, ...]:
        return tuple(h for h in self._hosts.values() if role in h.roles)

    def has_changed(self, host: HostConfig) -> bool:
        """Return whether the inventory now has a different entry with this host's name."""
        return self._hosts.get(host.name, host) != host

    async def find(self, name: str) -> HostConfig:
        """Return the named host for an SSH login, or raise Unreachable if it is unknown."""
        if name not in self._hosts:
            await self.refresh()
        host = self._hosts.get(name)
        if isinstance(host, ApiWorker | GroupHost) or (host and host in self._configured):
            return host
        raise Unreachable(
            f"host {name} is neither in pawl.yaml nor in a machine group; "
            "add it under `hosts`, or set workers.from_api"
        )


def _hosts_of(group: Group, previous: Sequence[GroupHost]) -> list[GroupHost]:
    """Return a host for each machine that has an address and is not being deleted.

    An etcd member outlives its machine, so its host remains until the replacement has its address.
    """
    machines = [m for m in group.machines if group.role == "etcd" or not m.terminating]
    hosts = [
        GroupHost(
            name=m.name,
            address=m.address,
            roles=(group.role,),
            pool=group.name,
            group=group.name,
            machine=m.id,
        )
        for m in sorted(machines, key=lambda m: m.terminating)
        if is_host(m.address)
    ]
    if group.role != "etcd":
        return hosts
    unique: list[GroupHost] = []
    for host in (*hosts, *(previous if len(hosts) < group.size else ())):
        if all(host.name != h.name and host.address != h.address for h in unique):
            unique.append(host)
    return unique
