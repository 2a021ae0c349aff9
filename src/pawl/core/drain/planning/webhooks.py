"""Finds admission webhooks that fail closed and whose backend is down or has a single node.

See https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/,
"Matching requests".
"""

from collections.abc import Collection, Iterator, Sequence

from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.model.findings import Code, Severity, Subject
from pawl.core.model.kube.facts import AdmissionWebhook, Pod, Selector, Workloads

ADMISSION_SOURCES = (
    *("ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"),
    *("Namespace", "Service", "ReplicaSet", "Pod"),
)
"""The resource lists without which `rejected_pods` is unreliable."""


def _backends(facts: Workloads) -> Iterator[tuple[AdmissionWebhook, list[Pod]]]:
    """Yield each webhook that fails closed and runs in the cluster, with its backend pods."""
    services = {s.key: s for s in facts.services}
    for hook in (h for h in facts.hooks if h.fails_closed and h.service):
        pods: list[Pod] = []
        service = services.get(hook.service)
        if service and service.endpoints is not None and all(service.endpoints):
            pods = [p for p in facts.pods if p.uid in service.endpoints]
        elif service:
            if not service.selector or service.external_name:
                continue  # The backend is outside the cluster.
            selector = Selector(labels=service.selector)
            pods = [
                p
                for p in facts.pods
                if p.namespace == service.namespace and selector.matches(p.labels)
            ]
        yield hook, pods


def rejected_pods(facts: Workloads) -> Iterator[tuple[Pod, AdmissionWebhook]]:
    """Yield each pod whose replacement would be rejected because a webhook's backend is down."""
    for hook, backends in _backends(facts):
        if hook.pods and not any(p.ready and not p.terminating for p in backends):
            yield from ((pod, hook) for pod in facts.pods if _selects(hook, pod, facts))


def webhook_obstacles(scope: MoveScope, going_down: Collection[str]) -> Iterator[Obstacle]:
    """Yield an obstacle for each webhook whose backend is down, or runs only on a drained node.
    `going_down` are the workloads with announced downtime."""
    warned: set[str] = set()
    for hook, pods in _backends(scope.facts):
        ready = [p for p in pods if p.ready and not p.terminating]
        if not ready:
            yield _unavailable(hook, pods[0].owner if pods else "", scope)
        elif len({p.node for p in ready}) == 1 and ready[0].node in scope.wave_of:
            obstacle = _single_node(hook, ready, scope, ready[0].owner in going_down)
            if obstacle.blocks_forever or hook.service not in warned:
                yield obstacle
            warned.add(hook.service)  # An operator often serves many webhooks.


def _selects(hook: AdmissionWebhook, pod: Pod, facts: Workloads) -> bool:
    """Return whether the webhook's namespace selector and object selector both match the pod."""
    namespace = facts.namespaces.get(pod.namespace, {"kubernetes.io/metadata.name": pod.namespace})
    return hook.namespaces.matches(namespace) and hook.objects.matches(pod.labels)


def _unavailable(hook: AdmissionWebhook, workload: str, scope: MoveScope) -> Obstacle:
    """Return the obstacle for a backend that is down. It is a blocker if the webhook rejects
    requests that the run needs. Every run writes a Lease."""
    facts = scope.facts
    is_needed = hook.resources if scope.scenario.replaces_pods else "leases" in hook.resources
    # A namespaceSelector does not apply to nodes, which are cluster-scoped.
    matches_all = hook.objects.empty and (hook.namespaces.empty or "nodes" in hook.resources)
    in_use = matches_all or any(_selects(hook, p, facts) for p in facts.pods if not p.finished)
    return Obstacle(
        code=Code.WEBHOOK_NOT_REDUNDANT,
        about=Subject("webhook", hook.name),
        workload=workload,
        message=f"fails closed and its backend {hook.service} has no ready pod, so the API server "
        "rejects every request that the webhook matches.",
        severity=Severity.BLOCKER if is_needed and in_use else Severity.WARNING,
    )


def _single_node(
    hook: AdmissionWebhook, pods: Sequence[Pod], scope: MoveScope, goes_down: bool
) -> Obstacle:
    """Return the obstacle for a backend on one drained node. It is a blocker if the webhook would
    reject the backend's own replacement pods.

    pawl does not evaluate CEL. A webhook with matchConditions may exempt its own pods, so it blocks
    only if the drain takes the backend down.
    """
    stays = any(p.mirror or scope.controllers[p.owner].kind == "DaemonSet" for p in pods)
    matches = hook.pods and all(_selects(hook, p, scope.facts) for p in pods)
    if matches and not stays and (goes_down or not hook.conditional):
        return Obstacle(
            code=Code.WEBHOOK_NOT_REDUNDANT,
            about=Subject("webhook", hook.name),
            workload=pods[0].owner,
            blocks_forever=True,
            message=f"fails closed, matches the pods of its own backend {hook.service}, and that "
            f"backend runs only on {pods[0].node}. If the backend goes down during the drain, the "
            "API server rejects its replacement pod.",
            remedy="Run the backend on two nodes, exclude its pods with a namespaceSelector or "
            "objectSelector, or set failurePolicy: Ignore for the upgrade.",
        )
    return Obstacle(
        code=Code.WEBHOOK_NOT_REDUNDANT,
        about=Subject("webhook", hook.name),
        workload=pods[0].owner,
        message=f"fails closed, and its backend {hook.service} runs only on {pods[0].node}. "
        "Requests to any webhook of that backend can fail while the node is drained.",
        remedy="Run the backend on two nodes to avoid this.",
        severity=Severity.WARNING,
    )
