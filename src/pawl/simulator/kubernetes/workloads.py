"""Convert the simulated workloads to the `Workloads` model."""

from pawl.core.drain.inventory.dependency_graph import DEPENDS_ON
from pawl.core.formats.workloads.collector import BARE
from pawl.core.model.facts.markers import CORDON
from pawl.core.model.kube import external_traffic
from pawl.core.model.kube.facts import (
    HOSTNAME,
    Budget,
    Claim,
    Controller,
    Node,
    NodeTerm,
    Pod,
    PodShape,
    Requirement,
    Selector,
    Service,
    Toleration,
    Volume,
    Workloads,
)
from pawl.core.model.kube.owners import HASH
from pawl.simulator.kubernetes.pods import TEMPLATE
from pawl.simulator.world import World


def _on_node(name: str) -> NodeTerm:
    return NodeTerm(expressions=(Requirement(key=HOSTNAME, operator="In", values=(name,)),))


def workload_facts(world: World) -> Workloads:
    pods = world.pods
    shape = PodShape(has_readiness_probe=True, images=("registry.example/app:1",))
    tolerant = PodShape(has_readiness_probe=True, tolerations=(Toleration(operator="Exists"),))
    controllers = tuple(
        Controller(
            kind=d.kind,
            namespace=d.namespace,
            name=d.name,
            replicas=d.replicas,
            annotations=d.annotations | ({DEPENDS_ON: d.after} if d.after else {}),
            pod_labels={"app": d.name},
            strategy="RollingUpdate" if d.surges else "Recreate",
            max_surge="0" if d.stiff else "",
            max_unavailable="0" if d.minimum == d.replicas else "",
            claims=(d.name,) if d.volume_node else (),
            pinned=d.node_name,
            owner=d.operator,
            shape=shape,
        )
        for d in pods.deployments
    )
    controllers += tuple(
        Controller(
            kind="DaemonSet",
            namespace=d.namespace,
            name=d.name,
            shape=shape if d.labeled is None else PodShape(node_selector=((d.name, "true"),)),
        )
        for d in pods.daemons
    )
    controllers += tuple(
        Controller(kind=BARE, namespace=p.namespace, name=p.name, shape=shape)
        for p in pods.pods.values()
        if not p.owner
    )
    managed = {(d.namespace, d.owner) for d in pods.deployments}
    managed.update((d.namespace, d.owner) for d in pods.daemons)
    standalone = {
        (p.namespace, p.owner)
        for p in pods.pods.values()
        if p.budget or (p.owner and (p.namespace, p.owner) not in managed)
    }
    controllers += tuple(
        Controller(kind=kind, namespace=namespace, name=name)
        for namespace, owner in sorted(standalone)
        for kind, name in [owner.split("/")]
    )
    local = {
        (d.namespace, name): node
        for d in pods.deployments
        for name, node in d.local_volumes.items()
    }
    starts = {d.key: d.starts for d in pods.deployments}
    owners = {(d.namespace, d.owner): d.key for d in pods.deployments} | {
        (namespace, owner): f"{namespace}/{owner}"
        for namespace, owner in (*standalone, *((d.namespace, d.owner) for d in pods.daemons))
    }
    shapes = {d.key: d.shape for d in pods.deployments if d.shape}
    task = PodShape(runs_to_completion=True)
    found = []
    for p in pods.pods.values():
        key = owners.get((p.namespace, p.owner), f"{p.namespace}/Pod/{p.name}")
        app = key.rpartition("/")[2]
        labels = {"app": app, HASH: TEMPLATE} | ({"role": "primary"} if p.primary else {})
        own_shape = task if p.runs_to_completion else shapes.get(key, shape)
        found.append(
            Pod(
                namespace=p.namespace,
                name=p.name,
                uid=p.uid,
                node=p.node,
                labels=labels,
                owner=key,
                shape=tolerant if p.tolerant else own_shape,
                kept=p.kept,
                ready=p.ready_at <= world.now,
                terminating=p.ends_at is not None,
                waiting=p.waiting,
                claims=tuple(name for name in (app, p.name) if (p.namespace, name) in local),
                startup_seconds=starts.get(key) if p.ready_at <= world.now else None,
            )
        )
    return Workloads(
        hooks=world.pods.webhooks,
        nodes=tuple(
            Node(
                name=n.name,
                labels={HOSTNAME: n.name, **n.labels, **n.exclusion_label}
                | {d.name: "true" for d in pods.daemons if n.name in (d.labeled or ())},
                manual_labels=n.manual_labels,
                taints=(*n.taints, *((CORDON,) if n.unschedulable else ())),
                unschedulable=n.unschedulable,
                ready=pods.ready(n),
                cpu=n.cpu,
                extended=tuple(n.devices.items()),
                memory=1 << 40,
            )
            for n in pods.nodes.values()
        ),
        pods=tuple(found),
        storage=tuple(pods.storage),
        unread=pods.unread,
        unread_in=pods.unread_in,
        controllers=controllers,
        budgets=tuple(
            Budget(
                namespace=d.namespace,
                name=f"{d.name}-budget" + (f"-{i}" if i else ""),
                selector=Selector(labels=(("app", d.name),)),
                min_available=str(d.minimum),
                always_allow=d.always_allow,
            )
            for d in pods.deployments
            if d.minimum is not None
            for i in range(d.budgets)
        )
        + tuple(
            Budget(
                namespace=p.namespace,
                name=p.budget.name,
                selector=Selector(labels=(("app", p.owner.partition("/")[2]),)),
                min_available="1",
            )
            for p in pods.pods.values()
            if p.budget
        ),
        claims=tuple(Claim(namespace=ns, name=name, volume=name) for ns, name in local),
        volumes=tuple(
            Volume(name=name, local=True, node_terms=(_on_node(node),))
            for (_, name), node in local.items()
        ),
        services=tuple(
            Service(
                namespace=d.namespace,
                name=d.name,
                selector=(("app", d.name),),
                type=d.service_type,
                needs_local_endpoint=external_traffic.needs_local_endpoint(
                    d.service_type, d.traffic_policy, {}
                ),
            )
            for d in pods.deployments
            if d.service
        ),
    )
