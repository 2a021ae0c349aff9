"""Collect the binaries, flags and configuration files that a rehearsal of a plan needs.

The flags and files come from the same reader that the preflight checks use. It copies the
configuration files in `host_config.documents.FILES`, but never key files or the encryption
configuration.
"""

import posixpath
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from pawl.core.adapters.hosts.flag_validator import grouping_key, probe_input_for
from pawl.core.documents.values import documents
from pawl.core.model.binaries import Binaries
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.similar_findings import describe_unread
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifacts, ProgressCallback
from pawl.core.ports.inuse import HostConfigSnapshot
from pawl.core.rules.etcd import snapshot_tools
from pawl.core.rules.skew import can_emulate
from pawl.rehearsal.inputs import Component, ControlPlane, Hop, Inputs

API_SERVER = "kube-apiserver"
_CREDENTIAL_FIELDS = ("user", "cluster", "tlsConfig", "urlPrefix")
"""The fields of a configuration file that can contain a key, a token or a URL with a password. The
configuration of an admission plugin can also be its kubeconfig (`users[].user` and
`clusters[].cluster`), and a scheduler extender can have an inline key."""


class InputCollector:
    """Builds the input of one rehearsal.

    Attributes:
        binaries: The checksums of the binaries that were fetched.
        gaps: The differences between the input and the cluster, for `Rehearsal.not_rehearsed`.
    """

    def __init__(
        self,
        plan: Plan,
        state: ClusterState,
        readings: Sequence[HostConfigSnapshot],
        artifacts: Artifacts,
        report: ProgressCallback,
    ) -> None:
        self._plan, self._state, self._artifacts, self._report = plan, state, artifacts, report
        self._readings = {reading.use.host: reading for reading in readings}
        self.binaries: list[Binaries] = []
        self.gaps: list[str] = []

    async def collect(self, hops: Mapping[str, str], snapshot: str) -> Inputs:
        """Return the input for the given hops (see `control_plane_hops`) and snapshot path.

        Raises:
            Unreachable: The version or the flags of a component could not be read.
            ArtifactError: A binary is not available for this machine.
        """
        hosts = {name: self._select_host(name) for name in CONTROL_PLANE}
        current = [await self._current(name, *hosts[name]) for name in CONTROL_PLANE]
        graceful_stop = self._plan.graceful_stops.get(hosts[API_SERVER][1])
        added = {API_SERVER: graceful_stop.flags} if graceful_stop else {}
        upgrades = []
        for version, emulate in hops.items():
            target = [
                replace(
                    old,
                    version=version,
                    binary=(await self._fetch(name, version))[name],
                    flags=flags.with_emulation(
                        flags.with_defaults(old.flags, added.get(name, ())), ""
                    ),
                )
                for name, old in zip(CONTROL_PLANE, current, strict=True)
            ]
            first = replace(target[0], flags=flags.with_emulation(target[0].flags, emulate))
            upgrades.append(Hop(first_api_server=first, target=_control_plane(*target)))
        # An etcd member cannot restore the snapshot of a newer minor version.
        etcd_version = max(Version.parse(m.version) for m in self._state.members if m.version)
        etcd = await self._fetch("etcd", str(etcd_version))
        return Inputs(
            snapshot=snapshot,
            etcd=etcd["etcd"],
            etcdutl=etcd[snapshot_tools(etcd_version)[0]],
            current=_control_plane(*current),
            hops=tuple(upgrades),
            machine_ids=frozenset(node.machine_id for node in self._state.nodes if node.machine_id),
        )

    def _select_host(self, name: str) -> tuple[str, str]:
        """Return the running version of a component that is farthest from the plan's target, and
        a host that runs it."""
        instances = [
            *((a.version, a.host) for a in self._state.api_servers if name == API_SERVER),
            *((c.version, c.host) for c in self._state.controllers if c.component == name),
        ]
        readable = [
            (Version.parse(version), host)
            for version, host in instances
            if version and host in self._readings and self._readings[host].use.of(name)
        ]
        if not readable:
            unread = (u for r in self._readings.values() for u in r.use.unread)
            cause = describe_unread((*self._state.unread, *unread)) or "it is not running"
            raise Unreachable(
                f"cannot read the version and flags of {name} on any host: {cause}. Run "
                "`pawl status` for details."
            )
        version, host = max(readable) if self._plan.is_rollback else min(readable)
        own = self._configuration(host, name)
        if others := sorted(h for _, h in readable if self._configuration(h, name) != own):
            self.gaps.append(f"the {name} flags of {', '.join(others)}, which differ from {host}")
        return str(version), host

    def _configuration(self, host: str, name: str) -> str:
        """Return a key that is equal for hosts whose flags and files differ only in the host's own
        name and address."""
        facts = self._state.host(host)
        probe_input = probe_input_for(self._readings[host], name)
        return grouping_key(probe_input, host, facts.address if facts else "")

    async def _current(self, name: str, version: str, host: str) -> Component:
        use, contents = self._readings[host].use, self._readings[host].contents
        files = {
            document.path: portable_file(document.path, contents[document.path])
            for document in use.documents
            if document.component == name and document.path in contents
        }
        self.gaps += [
            f"the variable {v.name} of {name}" for v in use.variables if v.component == name
        ]
        return Component(
            version=version,
            binary=(await self._fetch(name, version))[name],
            flags=tuple(flag.flag for flag in use.of(name)),
            files=files,
        )

    async def _fetch(self, name: str, version: str) -> dict[str, str]:
        """Fetch a verified release for this machine's CPU architecture, even if the cluster runs it
        from a container image. Return the paths of its binaries by name."""
        artifact = await self._artifacts.fetch(name, version, progress=self._report)
        checksums = {file.name: file.sha256 for file in artifact.files}
        row = Binaries(
            component=name, version=version, files=checksums, verified_by=artifact.verified_by
        )
        if row not in self.binaries:
            self.binaries.append(row)
            planned = (b for b in self._plan.binaries if b.version == version and name in b.files)
            if any(b.files[name] != checksums[name] for b in planned):
                self.gaps.append(f"the hosts' build of {name} {version} (its checksum differs)")
        return {file.name: str(file.path) for file in artifact.files}


def as_rollback(inputs: Inputs, old: ControlPlane) -> Inputs:
    """Return the input for a rollback to `old`, through emulation if the API server has it."""
    server, minor = inputs.current.api_server, Version.parse(old.api_server.version).minor_line
    finalized, emulating = (
        replace(server, flags=flags.with_emulation(server.flags, each)) for each in ("", str(minor))
    )
    has_emulation = can_emulate(Version.parse(server.version), minor)
    return replace(
        inputs,
        current=replace(inputs.current, api_server=finalized),
        hops=(),
        rollback=(replace(old, api_server=emulating), old) if has_emulation else (old,),
    )


def portable_file(path: str, data: bytes) -> bytes:
    """Return a parsable configuration file as JSON, without its credentials and comments.

    The paths of admission plugin files become absolute. The API server resolves a relative path
    against the directory of the admission configuration (k8s.io/apiserver, admission/config.go).
    """

    def convert(value: Any, parent: str = "") -> Any:
        if isinstance(value, list):
            return [convert(item, parent) for item in value]
        if not isinstance(value, dict):
            return value
        fields = {k: convert(item, k) for k, item in value.items() if k not in _CREDENTIAL_FIELDS}
        if parent == "plugins" and fields.get("path"):
            fields["path"] = posixpath.join(posixpath.dirname(path), str(fields["path"]))
        return fields

    return msgspec.json.encode(convert(next((value for _, value in documents(data)), {})))


def _control_plane(api_server: Component, manager: Component, scheduler: Component) -> ControlPlane:
    return ControlPlane(api_server=api_server, controller_manager=manager, scheduler=scheduler)
