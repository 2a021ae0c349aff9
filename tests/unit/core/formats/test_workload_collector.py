"""Invalid and unusual objects in the lists from which workloads are gathered."""

from support.workloads import parse_workloads


def deployment(name: str = "web", spec: str = "", container: str = "", meta: str = "") -> str:
    return (
        f"apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}{meta}}}\n"
        f"spec: {{{spec} template: {{metadata: {{labels: {{app: {name}}}}}, "
        f"spec: {{containers: [{{name: c, image: x{container}}}]}}}}}}\n"
    )


def test_invalid_object_is_reported_and_the_others_are_collected() -> None:
    budget = "apiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {name: %s}\nspec: {%s}\n"
    quota = "apiVersion: v1\nkind: ResourceQuota\nmetadata: {name: q}\nspec: {hard: {pods: many}}\n"
    texts = (
        deployment("good"),
        deployment("a", container=', resources: {requests: {cpu: "${CPU}"}}'),
        deployment("b", container=", resources: {requests: {memory: 512mb}}"),
        deployment("c", container=", resources: {limits: {memory: -1Gi}}"),
        deployment("e", spec="replicas: -1,"),
        deployment("f", spec="strategy: {rollingUpdate: {maxSurge: 25 %}},"),
        budget % ("g", "minAvailable: '${MIN}'"),
        budget % ("h", "maxUnavailable: '²'"),
        quota,
    )
    facts = parse_workloads("---\n".join(texts))
    assert [c.name for c in facts.controllers] == ["good"]
    assert not facts.budgets
    assert sorted(f"{u.source}: {u.why}" for u in facts.unread) == [
        "Deployment default/a: '${CPU}' is not a Kubernetes quantity",
        "Deployment default/b: '512mb' is not a Kubernetes quantity",
        "Deployment default/c: '-1Gi' is a negative amount of memory",
        "Deployment default/e: the replica count -1 is not between 0 and 2147483647",
        "Deployment default/f: '25 %' is neither a number of pods nor a percentage",
        "PodDisruptionBudget default/g: '${MIN}' is neither a number of pods nor a percentage",
        "PodDisruptionBudget default/h: '²' is neither a number of pods nor a percentage",
        "ResourceQuota default/q: 'many' is not a Kubernetes quantity",
    ]


def test_owner_of_another_api_group_is_an_operator() -> None:
    pod = (
        "apiVersion: v1\nkind: Pod\nmetadata: {name: p, uid: u, ownerReferences: [{apiVersion: "
        "apps.kruise.io/v1beta1, kind: StatefulSet, name: db, controller: true}]}\nspec: {}\n"
    )
    facts = parse_workloads(f"{deployment()}---\n{pod}")
    assert [c.key for c in facts.controllers] == [
        "default/Deployment/web",
        "default/StatefulSet.apps.kruise.io/db",
    ]
