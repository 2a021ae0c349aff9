"""Collect the checksums that a plan holds: of what it installs and of what it may go back to."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator

import msgspec

from pawl.engine.concurrent import gather
from pawl.model.actions import (
    BackupEtcd,
    RetireControlPlane,
    SwapControlPlaneNode,
    SwapEtcdMember,
    SwapNode,
    UpgradeAddOns,
)
from pawl.model.binaries import Binaries, Place, approved
from pawl.model.errors import ArtifactError, Unreachable
from pawl.model.facts import marks, stacked
from pawl.model.facts.cluster import ClusterState, Host, Sums
from pawl.model.plan import Plan
from pawl.model.version import Version
from pawl.ports.artifacts import Artifacts, Report, silent
from pawl.ports.hosts import Runtime


async def pinned(
    plan: Plan, state: ClusterState, artifacts: Artifacts, runtime: Runtime, report: Report = silent
) -> tuple[ClusterState, tuple[Binaries, ...]]:
    """Return the state with the checksums of running programs, and the checksums for `plan`.

    Raises `ArtifactError` if a release is not available, `Unreachable` if a host does not answer.
    """
    here = {h.name: h for h in state.hosts}
    places = {place for step in plan.steps for place in step.action.installs(state)}
    back = {p for p in places if p.host in here and _returns(p, here[p.host])}
    present = back | set(_present(plan, state, places))
    packaged = {p for p in present if runtime.comes_as(p.component) == "packages"}
    new = (places - back) | packaged
    rows = await _released(artifacts, new, state, report)
    found = await _found(runtime, [p for p in present if not any(r.is_for(p) for r in rows)])
    if runtime.comes_as("etcd") == "image":
        found = [await _with_etcdutl(row, artifacts, state, report) for row in found]
    rows += found
    for place in sorted(present, key=str):
        _demand_known(place, rows, here[place.host], runtime)
    changed = {(p.host, p.component) for p in places if p.host in here}
    return await _with_programs(state, runtime, changed), tuple(rows)


def _demand_known(place: Place, rows: list[Binaries], host: Host, runtime: Runtime) -> None:
    """Raise `Unreachable` for a static pod that was between two containers when its programs were
    to be read in it: a run would stop at its swap, for which they are the way back."""
    it = host.of(place.component)
    meant = it.chosen == place.version and it.state in ("up", "starting")
    if meant and runtime.comes_as(place.component) == "image" and not approved(rows, place):
        raise Unreachable(
            f"the programs of {place.component} {place.version} on {place.host}, its way back, "
            "cannot be read: its container does not run just now, or has none in /usr/local/bin. "
            "See `crictl ps -a` there, and plan again."
        )


async def completed(
    plan: Plan, state: ClusterState, artifacts: Artifacts, runtime: Runtime
) -> Plan:
    """Return a plan that goes back with the sums that the plan there did not hold: as they lie on
    the host, else as the artefact source has them. What was approved for the way there stays.

    Raises as `pinned` does."""
    installed = (place for step in plan.steps for place in step.action.installs(state))
    needed = (*installed, *_run_today(state, _beside_kubelets(plan, state)))
    places = {place for place in needed if not approved(plan.binaries, place)}
    here = {h.name: h for h in state.hosts}
    lies = [p for p in places if p.host in here and p.version in _versions(p, here[p.host])]
    rows = await _found(runtime, lies)
    known = {(r.component, r.version) for r in rows}
    others = {p for p in places if (p.component, p.version) not in known}
    rows += await _released(artifacts, others, state)
    return msgspec.structs.replace(plan, binaries=(*plan.binaries, *rows)).sealed()


def _versions(place: Place, host: Host) -> set[str]:
    """Return the releases of the component that are on the host."""
    return {*host.of(place.component).ready, host.of(place.component).chosen}


async def _released(
    artifacts: Artifacts, places: Collection[Place], state: ClusterState, report: Report = silent
) -> list[Binaries]:
    """Return the checksums of releases as the source has them for the processors of their hosts. A
    new machine has that of the one which it replaces.

    Raises `ArtifactError` where the hosts have several, and that of one is not known."""
    known = {marks.base(h.name): h.processor for h in state.hosts if h.processor}
    own = {h.name: h.processor for h in state.hosts if h.processor}
    of_host = {p.host: own.get(p.host) or known.get(marks.base(p.host), "") for p in places}
    kinds = sorted(set(of_host.values()) - {""}) or [""]
    several = len(kinds) > 1
    hosts: dict[tuple[str, str, str], set[str]] = defaultdict(set)
    for place in places:
        kind = of_host[place.host] if several else kinds[0]
        if several and not kind:
            raise ArtifactError(
                f"the hosts have different processors ({', '.join(kinds)}), and that of "
                f"{place.host} is not known: make a plan for each kind, with --only and --pool."
            )
        hosts[place.component, place.version, kind].add(place.host)
    rows = []
    for (component, version, kind), names in sorted(hosts.items()):
        artifact = await artifacts.fetch(component, version, processor=kind, progress=report)
        files = {f.name: f.sha256 for f in artifact.files}
        rows.append(
            Binaries(
                component=component,
                version=version,
                files=files,
                verified_by=artifact.verified_by,
                hosts=tuple(sorted(names)) if several else (),
                processor=kind if several else msgspec.UNSET,
            )
        )
    return rows


async def _with_etcdutl(
    row: Binaries, artifacts: Artifacts, state: ClusterState, report: Report
) -> Binaries:
    """Return what an image of etcd holds, with the etcdutl of that release, which proves snapshots
    and restores them. Images that were made for Kubernetes until etcd 3.6.5 have none."""
    if row.component != "etcd" or "etcdutl" in row.files:
        return row
    places = [Place(host=host, component="etcd", version=row.version) for host in row.hosts]
    released = await _released(artifacts, places, state, report)
    more = {n: sha256 for r in released for n, sha256 in r.files.items() if n == "etcdutl"}
    return msgspec.structs.replace(row, files={**row.files, **more})


def _returns(place: Place, host: Host) -> bool:
    """Return whether an older release on the host is to run there again."""
    it = host.of(place.component)
    lies = place.version in it.ready
    return lies and bool(it.chosen) and Version.parse(place.version) < Version.parse(it.chosen)


def _present(plan: Plan, state: ClusterState, places: Collection[Place]) -> Iterator[Place]:
    """Return what the plan's hosts run today, on machines that will be retired too.

    Whoever takes over from a run that was cut off starts it again. Any etcd member may verify a
    snapshot.
    """
    components = {(p.host, p.component) for p in places} | _beside_kubelets(plan, state)
    retired = {s.action.host for s in plan.steps if isinstance(s.action, RetireControlPlane)}
    components |= {
        (h.name, i.component) for h in state.hosts if h.name in retired for i in h.installed
    }
    swapped = {s.action.host for s in plan.steps if isinstance(s.action, SwapEtcdMember)}
    components |= {
        (m.host, "kube-apiserver")
        for m in state.members
        if m.host in swapped and stacked.asks_only(m, state)
    }
    for action in (s.action for s in plan.steps):
        if isinstance(action, SwapControlPlaneNode):
            components |= {(action.host, c) for c in action.restarts}
        elif isinstance(action, UpgradeAddOns):
            components.add((action.host, "kubelet"))  # kubeadm comes with it
    if any(isinstance(s.action, BackupEtcd) for s in plan.steps):
        components |= {(m.host, "etcd") for m in state.members}
    return _run_today(state, components)


def _beside_kubelets(plan: Plan, state: ClusterState) -> set[tuple[str, str]]:
    """Return host and component of the static pods that are stopped for a new kubelet."""
    swaps = (s.action for s in plan.steps if isinstance(s.action, SwapNode))
    return {(a.on(state), pod) for a in swaps for pod in a.ends_first(state)}


def _run_today(state: ClusterState, components: Collection[tuple[str, str]]) -> Iterator[Place]:
    """Yield the releases that these components, each with its host, run or would start."""
    for host in state.hosts:
        for it in host.installed:
            if (host.name, it.component) in components:
                for version in {it.chosen, it.runs} - {""}:
                    yield Place(host=host.name, component=it.component, version=version)


async def _found(runtime: Runtime, places: Collection[Place]) -> list[Binaries]:
    """Return the checksums of files on hosts; hosts with equal files share one entry."""

    async def sums(place: Place) -> Sums:
        return await runtime.sums(place.host, place.component, place.version)

    alike: dict[tuple[str, str, tuple[tuple[str, str], ...]], list[str]] = defaultdict(list)
    for place, files in zip(places, await gather(sums, places), strict=True):
        if files:
            alike[place.component, place.version, tuple(sorted(files.items()))].append(place.host)
    return [
        Binaries(component=c, version=v, files=dict(found), hosts=tuple(sorted(names)))
        for (c, v, found), names in sorted(alike.items())
    ]


async def _with_programs(
    state: ClusterState, runtime: Runtime, components: Collection[tuple[str, str]]
) -> ClusterState:
    async def program(where: tuple[str, str]) -> str:
        return await runtime.program(*where)

    asked = sorted(components)
    programs = dict(zip(asked, await gather(program, asked), strict=True))

    def told(host: Host) -> Host:
        return msgspec.structs.replace(
            host,
            installed=tuple(
                msgspec.structs.replace(i, program=programs.get((host.name, i.component), ""))
                for i in host.installed
            ),
        )

    return msgspec.structs.replace(state, hosts=tuple(told(h) for h in state.hosts))
