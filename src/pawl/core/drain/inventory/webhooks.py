"""Matching of admission webhooks against pods.

See https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/,
"Matching requests".
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from pawl.core.drain.inventory.facts import AdmissionWebhook

Labels = Mapping[str, str]
DEADLOCK = (
    "fails closed, matches the pods of its own backend {service}, and that backend runs only on "
    "{node}. If the backend goes down during the drain, the API server rejects its replacement pod."
)
DEADLOCK_REMEDY = (
    "Run the backend on two nodes, exclude its pods with a namespaceSelector or objectSelector, or "
    "set failurePolicy: Ignore for the upgrade."
)


def selects(hook: AdmissionWebhook, namespace: Labels, pod: Labels) -> bool:
    """Return whether an admission webhook's namespace selector and object selector both match a
    pod, given the labels of the namespace and of the pod."""
    return hook.namespaces.matches(namespace) and hook.objects.matches(pod)


def blocks_own_backend(
    hook: AdmissionWebhook, namespace: Labels, backend_pods: Sequence[Labels]
) -> bool:
    """Return whether an admission webhook can deadlock: while its backend is down, the API server
    would reject every new pod of that backend.

    pawl does not evaluate CEL. A webhook with matchConditions may exempt its own pods, so it never
    counts as a proven deadlock.

    Args:
        hook: The webhook.
        namespace: The labels of the backend's namespace.
        backend_pods: The labels of each backend pod.
    """
    matches = all(selects(hook, namespace, pod) for pod in backend_pods)
    return hook.fails_closed and hook.pods and not hook.conditional and matches
