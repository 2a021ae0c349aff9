"""Extracts scheduling properties, resource requests and references from a pod spec."""

import posixpath
from collections.abc import Iterable, Iterator, Mapping

from pawl.core.model.kube.api_common import NodeTermPart
from pawl.core.model.kube.api_pods import (
    EmptyDirPart,
    MountPart,
    PodResourcesPart,
    PodSpecPart,
    PodTermPart,
    ResourcesPart,
    SpreadPart,
)
from pawl.core.model.kube.facts import (
    NodeTerm,
    PodShape,
    PodTerm,
    Requirement,
    Selector,
    SpreadConstraint,
    TemplateValue,
)
from pawl.core.model.kube.quantity import Quantity, parse, parse_resource

_BASIC = ("cpu", "memory", "ephemeral-storage")


def node_terms(parts: Iterable[NodeTermPart]) -> tuple[NodeTerm, ...]:
    return tuple(
        NodeTerm(
            expressions=tuple(e.to_requirement() for e in t.match_expressions or ()),
            fields=tuple(e.to_requirement() for e in t.match_fields or ()),
        )
        for t in parts
    )


def pod_shape_of(
    spec: PodSpecPart, namespace: str, namespaces: Mapping[str, Mapping[str, str]]
) -> PodShape:
    """Return the scheduling and termination properties of a pod spec.

    `namespaces` maps each namespace to its labels, for resolving namespace selectors.
    """
    containers = spec.containers or ()
    cpu, memory, disk, extended = pod_requests(spec)
    node = spec.affinity.node.required if spec.affinity and spec.affinity.node else None
    affinity = spec.affinity.pod.required if spec.affinity and spec.affinity.pod else None
    anti_affinity = spec.affinity.anti.required if spec.affinity and spec.affinity.anti else None
    empty_dirs = disk_empty_dirs(spec).values()
    probes = [c.readiness_probe for c in containers if c.readiness_probe is not None]
    limits: dict[str, int] = {}
    for c in (
        *containers,
        *(c for c in spec.init_containers or () if c.restart_policy == "Always"),
    ):
        _add(limits, (c.resources.limits if c.resources else None) or {})
    return PodShape(
        cpu=cpu,
        memory=memory,
        cpu_limit=limits.get("cpu", 0),
        memory_limit=limits.get("memory", 0),
        disk=disk,
        extended=extended,
        node_selector=tuple(sorted((spec.node_selector or {}).items())),
        node_terms=node_terms((node.terms if node else None) or ()),
        affinity=_terms(affinity or (), namespace, namespaces),
        anti_affinity=_terms(anti_affinity or (), namespace, namespaces),
        spread=tuple(
            _spread(s) for s in spec.spread or () if s.when_unsatisfiable == "DoNotSchedule"
        ),
        tolerations=spec.tolerations or (),
        host_ports=tuple(sorted(_host_ports(spec))),
        scheduler=spec.scheduler_name,
        grace=30.0 if spec.grace is None else spec.grace,
        pre_stop=max((c.lifecycle.sleep_seconds for c in containers if c.lifecycle), default=0.0),
        has_readiness_probe=bool(probes),
        probe_delay_seconds=max((p.initial_delay_seconds for p in probes), default=0.0),
        gates=tuple(g.condition_type for g in spec.gates or ()),
        has_empty_dir=bool(empty_dirs),
        empty_dir_limit=max((parse(e.size_limit) for e in empty_dirs if e.size_limit), default=0),
        host_paths=tuple(sorted(set(_writable_host_paths(spec)))),
        images=tuple(dict.fromkeys(c.image for c in containers if c.image)),
        runs_to_completion=spec.restart_policy != "Always",
    )


def disk_empty_dirs(spec: PodSpecPart) -> dict[str, EmptyDirPart]:
    """Return the emptyDir volumes that are not stored in memory, by name."""
    volumes = spec.volumes or ()
    return {v.name: v.empty_dir for v in volumes if v.empty_dir and not v.empty_dir.medium}


def mounts_of(spec: PodSpecPart, volume: str) -> list[MountPart]:
    """Return the mounts of a volume in all containers."""
    containers = (*(spec.init_containers or ()), *(spec.containers or ()))
    return [m for c in containers for m in c.volume_mounts or () if m.name == volume]


def _writable_host_paths(spec: PodSpecPart) -> Iterator[str]:
    for volume in spec.volumes or ():
        if volume.host_path is None or volume.host_path.type in ("Socket", "CharDevice"):
            continue
        mounts = mounts_of(spec, volume.name)
        for mount in mounts or [MountPart()]:  # A webhook may add the mount to a template's pods.
            if not mount.read_only:
                yield posixpath.normpath(posixpath.join(volume.host_path.path, mount.sub_path))


def _host_ports(spec: PodSpecPart) -> Iterator[tuple[str, int]]:
    for c in spec.containers or ():
        for p in c.ports or ():
            port = p.host_port or (p.container_port if spec.host_network else 0)
            if port:
                yield p.protocol, port


def _spread(s: SpreadPart) -> SpreadConstraint:
    return SpreadConstraint(
        key=s.topology_key,
        max_skew=s.max_skew,
        selector=s.label_selector.to_selector() if s.label_selector else MATCH_NOTHING,
        min_domains=s.min_domains or 1,
        honors_affinity=s.node_affinity_policy == "Honor",
        honors_taints=s.node_taints_policy == "Honor",
        label_keys=s.match_label_keys or (),
    )


MATCH_NOTHING = Selector(expressions=(Requirement(key="", operator="In"),))
"""Represents a label selector that is missing, and therefore matches no objects. In contrast, an
empty selector matches all objects."""


def _terms(
    parts: Iterable[PodTermPart], namespace: str, namespaces: Mapping[str, Mapping[str, str]]
) -> tuple[PodTerm, ...]:
    found = []
    for part in parts:
        named = set(part.namespaces or ())
        all_namespaces = False
        if part.namespace_selector is not None:
            selector = part.namespace_selector.to_selector()
            all_namespaces = selector.empty
            named |= {name for name, labels in namespaces.items() if selector.matches(labels)}
        elif not named:
            named = {namespace}
        found.append(
            PodTerm(
                selector=part.label_selector.to_selector()
                if part.label_selector
                else MATCH_NOTHING,
                key=part.topology_key,
                namespaces=() if all_namespaces else tuple(sorted(named)),
                all_namespaces=all_namespaces,
            )
        )
    return tuple(found)


def _effective_requests(resources: ResourcesPart | None) -> dict[str, Quantity]:
    """Return the resource requests. As in Kubernetes, a missing request defaults to the limit."""
    if resources is None:
        return {}
    return {**(resources.limits or {}), **(resources.requests or {})}


def _add(into: dict[str, int], amounts: Mapping[str, Quantity]) -> None:
    for name, quantity in amounts.items():
        into[name] = into.get(name, 0) + parse_resource(name, quantity)


def pod_requests(spec: PodResourcesPart) -> tuple[int, int, int, tuple[tuple[str, int], ...]]:
    """Return a pod's (CPU, memory, disk, extended resources) as the scheduler counts them.

    The total is the sum of the containers and sidecars, or the peak during initialization if that
    is higher. Pod-level resources replace that total where they are set, and the RuntimeClass
    overhead is added.
    """
    running: dict[str, int] = {}
    peak: dict[str, int] = {}
    for c in spec.init_containers or ():
        if c.restart_policy == "Always":
            _add(running, _effective_requests(c.resources))
            continue
        during_init = dict(running)
        _add(during_init, _effective_requests(c.resources))
        for name, amount in during_init.items():
            peak[name] = max(peak.get(name, 0), amount)
    for c in spec.containers or ():
        _add(running, _effective_requests(c.resources))
    total = {n: max(running.get(n, 0), peak.get(n, 0)) for n in {**running, **peak}}
    if spec.resources is not None:
        pod_level: dict[str, int] = {}
        _add(pod_level, _effective_requests(spec.resources))
        total.update(pod_level)
    _add(total, spec.overhead or {})
    extended = tuple(sorted((n, a) for n, a in total.items() if n not in _BASIC and a))
    cpu, memory, disk = (total.get(n, 0) for n in _BASIC)
    return cpu, memory, disk, extended


def template_values(spec: PodSpecPart) -> Iterator[TemplateValue]:
    """Yield the environment variable values, commands and arguments of a pod's containers, any of
    which may refer to a Service."""
    for is_init, containers in ((True, spec.init_containers), (False, spec.containers)):
        for c in containers or ():
            blocks_startup = is_init and c.restart_policy != "Always"
            kind = "init container" if blocks_startup else "container"
            for e in c.env or ():
                if e.value:
                    yield TemplateValue(where=f"env {e.name} of {kind} {c.name}", value=e.value,
                               variable=e.name, in_init_container=blocks_startup)  # fmt: skip
            for field, values in (("command", c.command), ("args", c.args)):
                if values:
                    yield TemplateValue(where=f"{field} of {kind} {c.name}", value=" ".join(values),
                               in_init_container=blocks_startup)  # fmt: skip


def config_map_keys(spec: PodSpecPart) -> tuple[tuple[str, str], ...]:
    """Return the (ConfigMap, key) pairs that a pod spec reads through its environment or volumes.

    The key "" means all keys.
    """
    found: dict[tuple[str, str], None] = {}
    for c in (*(spec.init_containers or ()), *(spec.containers or ())):
        for e in c.env or ():
            if e.value_from and (ref := e.value_from.config_map):
                found[ref.name, ref.key] = None
        for f in c.env_from or ():
            if f.config_map:
                found[f.config_map.name, ""] = None
    for v in spec.volumes or ():
        sources = (v.projected.sources if v.projected else None) or ()
        for mounted in (v.config_map, *(s.config_map for s in sources)):
            if mounted:
                keys = [item.key for item in mounted.items or ()] or [""]
                found.update(dict.fromkeys((mounted.name, key) for key in keys))
    return tuple(f for f in found if f[0] != "kube-root-ca.crt")  # every pod has it
