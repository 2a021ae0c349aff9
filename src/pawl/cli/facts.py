"""Load the cluster state for read-only commands, from a saved file or from the live cluster."""

from dataclasses import dataclass
from pathlib import Path

import msgspec
lazy import anyio

from pawl.check.changelog.facts import NO_API_FACTS, ApiFacts
from pawl.core import user_files
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.config import Config
from pawl.core.model.version import parse_reported_version
lazy from pawl.app.wiring import open_session


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """A cluster state. If it was read from a live cluster, it also has the flags and features in
    use on the hosts and additional data from the Kubernetes API."""

    state: ClusterState | None = None
    in_use: tuple[HostUse, ...] | None = None
    api: ApiFacts = NO_API_FACTS


def load_state(saved: Path | None, config: Path | None) -> ClusterState | None:
    """Load the cluster state from a saved file or the live cluster; None if neither is given.

    Raises:
        ConfigError: Both `saved` and `config` are given, or the given file is invalid.
    """
    return load_facts(saved, config, deep=False).state


def load_facts(saved: Path | None, config: Path | None, *, deep: bool = True) -> ClusterFacts:
    """Load the cluster state from a saved file or the live cluster. If `deep` is true, also read
    the flags and features in use on a live cluster's hosts."""
    if saved is not None and config is not None:
        raise ConfigError("--state and --config", ["pass only one of these options"])
    if saved is not None:
        return ClusterFacts(saved_state(saved))
    if config is None:
        return ClusterFacts()

    async def observe() -> ClusterFacts:
        async with open_session(config) as session:
            state = await session.observer.observe()
            if not deep:
                return ClusterFacts(state)
            readings = await session.read_host_usage()
            return ClusterFacts(state, tuple(r.use for r in readings), await session.api_facts())

    return anyio.run(observe)


def saved_state(path: Path) -> ClusterState:
    """Load a cluster state from a file that contains the output of `pawl status -o json`.

    Raises:
        ConfigError: The file is not a saved state, or it contains an invalid version.
    """
    try:
        raw = decode_json(user_files.read_text(path, user_files.MAX_DATA_BYTES))
        inner = raw.get("state", raw) if isinstance(raw, dict) else raw
        state = msgspec.convert(inner, ClusterState)
        iso_date(state.taken_at)
    except (OSError, msgspec.MsgspecError, ValueError, OverflowError, RecursionError) as error:
        raise ConfigError(str(path), [f"not a saved state: {error}"]) from error
    if not (state.hosts or state.nodes or state.api_servers or state.members):
        problem = "contains no host or component; save the state again: pawl status -o json"
        raise ConfigError(str(path), [problem])
    versions = [
        *((f"etcd member {m.name}", m.version) for m in state.members),
        *((f"kube-apiserver at {a.host}", a.version) for a in state.api_servers),
        *((f"{c.component} at {c.host}", c.version) for c in state.controllers),
        *((f"kubelet of {n.name}", n.kubelet) for n in state.nodes),
        *((f"kube-proxy of {n.name}", n.kube_proxy) for n in state.nodes),
        *(
            (f"{i.component} at {h.name}", i.running_version)
            for h in state.hosts
            for i in h.installed
        ),
    ]
    if errors := [
        f"{name}: invalid version {v!r}"
        for name, v in versions
        if v and parse_reported_version(v) != v
    ]:
        raise ConfigError(str(path), errors)
    return state


def load_matching_state(config: Config, path: Path) -> ClusterState:
    """Load a saved cluster state and verify that it matches pawl.yaml.

    Raises:
        ConfigError: The state is for another cluster or other hosts. All differences are listed.
    """
    state = saved_state(path)
    if state.cluster != config.cluster:
        raise ConfigError(
            str(path),
            [
                f"is for the cluster `{state.cluster}`, but pawl.yaml is for `{config.cluster}`. "
                "Pass the matching pawl.yaml with --config"
            ],
        )
    saved_hosts = {h.name: h.address for h in state.hosts if h.ssh}
    configured_hosts = {h.name: h.address for h in config.hosts}
    errors = [
        f"{name} has the address {saved_hosts[name]} in this file, but {address} in pawl.yaml"
        for name, address in configured_hosts.items()
        if saved_hosts.get(name, address) != address
    ]
    if not config.groups:  # a group's machines are not listed in pawl.yaml
        errors += [
            f"{name} is in pawl.yaml but not in this file"
            for name in configured_hosts
            if name not in saved_hosts
        ]
        errors += [
            f"{name} is in this file but not in pawl.yaml"
            for name in saved_hosts
            if name not in configured_hosts and not config.workers.from_api
        ]
    if errors:
        raise ConfigError(str(path), [*errors, "save the state again: pawl status -o json"])
    return state
