"""A rollback does not take down the applications that have survived the upgrade."""

import re

import pytest

from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.kube.facts import AdmissionWebhook
from pawl.simulator.kubernetes.pods import Deployment
from support.sampling import full
from support.sim.add_ons import ADD_ONS_ONLY, CILIUM, add_release, new_cluster, with_add_ons
from support.sim.drill import NEW, OLD, Drill
from support.sim.harness import virtual
from support.sim.recovery import ROLL_BACK, first_advice, runs_everywhere

HOOK = AdmissionWebhook(name="p", service="policy/admission", pods=True, resources=("pods",))


@pytest.mark.parametrize(
    ("is_visible", "operator"),
    [(True, ""), (True, "Shop/main"), pytest.param(False, "", marks=pytest.mark.full)],
)
@virtual
async def test_only_an_acceptance_permits_evicting_irreplaceable_pods(
    is_visible: bool, operator: str
) -> None:
    """Without a visible webhook, the first eviction reveals that new pods are rejected."""
    drill = Drill(workloads=False, etcd=1, control_planes=1, workers=2)
    pods, api = drill.world.pods, Deployment("shop", "api", 3, service=True, operator=operator)
    drill.deploy(api)
    await drill.wait(60)
    await drill.upgrade(options="--etcd keep")
    upgrade = re.findall(r"pawl report (\S+)", drill.out)[0]
    drill.deploy(Deployment("policy", "admission", 2, service=True, breaks_on="1.34"))
    pods.webhooks = (HOOK,) if is_visible else ()
    drill.rejects_pods = lambda: "1.33" not in drill.serves()
    for line in (f"rollback {upgrade} --yes", "run", "run"):
        assert await drill.pawl(line)
        assert pods.serving(api) == (3 if is_visible else 2)
    if is_visible:
        assert await drill.pawl(re.findall(r"`pawl (approve [^`]+)`", drill.out)[0]) == 0
        await drill.pawl("run")
        assert (set(drill.versions("kubelet")), pods.serving(api)) == ({OLD}, 3)


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
@virtual
async def test_workload_that_already_lacks_a_pod_keeps_its_last_one(kind: str) -> None:
    drill = Drill(kubernetes=NEW, workloads=False, etcd=1, control_planes=1, workers=2)
    pods, api = drill.world.pods, Deployment("shop", "api", 1, service=True, kind=kind)
    drill.deploy(api)
    await drill.wait(60)
    drill.rejects_pods, api.replicas = lambda: "1.33" not in drill.serves(), 2
    assert await drill.pawl(f"rollback --to {OLD} --yes") != 0
    # The old controller manager would restart a StatefulSet, which is found before the drain.
    cause = (
        "a new pod is rejected" if kind == "StatefulSet" else "only 1 of its 2 pods were created"
    )
    assert cause in drill.out
    assert pods.serving(api) == 1


async def with_broken_webhook(*workloads: Deployment) -> Drill:
    drill = Drill(kubernetes=NEW, workloads=False, etcd=1, control_planes=1, workers=2)
    drill.deploy(*workloads, Deployment("policy", "admission", 2, service=True, breaks_on="1.34"))
    await drill.wait(60)
    drill.world.pods.webhooks = (HOOK,)
    return drill


@pytest.mark.parametrize("remedy", ["emulate", full("ignore")])
@virtual
async def test_kube_proxy_is_not_rolled_out_while_a_webhook_rejects_its_pods(remedy: str) -> None:
    drill = await with_broken_webhook(Deployment("kube-system", "kube-proxy", 2, kind="DaemonSet"))
    images = drill.world.add_ons[KUBE_PROXY].images
    assert await drill.pawl(ROLL_BACK) != 0
    assert f"would take down pods of {KUBE_PROXY}" in drill.out
    assert drill.world.add_ons[KUBE_PROXY].images == images
    assert first_advice(drill.out) == f"rollback --to {OLD} --emulate"
    if remedy == "emulate":
        assert await drill.pawl(f"{first_advice(drill.out)} --yes") == 0
        await drill.wait(60)
        assert await drill.pawl(ROLL_BACK) == 0
    else:
        drill.world.pods.webhooks = ()
        await drill.pawl("run")
    assert runs_everywhere(drill)
    assert drill.world.add_ons[KUBE_PROXY].images != images


@virtual
async def test_unreadable_webhooks_do_not_permit_a_rollout_without_a_waiver() -> None:
    drill = Drill(kubernetes=NEW, workloads=False, etcd=1, control_planes=1, workers=1)
    drill.world.pods.unread = (Unread(source="ValidatingWebhookConfiguration", why="forbidden"),)
    images = drill.world.add_ons[KUBE_PROXY].images
    assert await drill.pawl(f"{ROLL_BACK} --only add-ons") != 0
    assert drill.world.add_ons[KUBE_PROXY].images == images
    assert await drill.pawl(first_advice(drill.out)) == 0
    assert await drill.pawl("run") == 0
    assert drill.world.add_ons[KUBE_PROXY].images != images


@pytest.mark.parametrize("is_helm", [False, True])
@virtual
async def test_add_on_is_not_rolled_back_while_a_webhook_rejects_its_pods(is_helm: bool) -> None:
    cluster = new_cluster()
    if is_helm:
        add_on = add_release(cluster, "cilium", workloads=(CILIUM.workload,))
    else:
        add_on = with_add_ons(cluster, CILIUM).world.add_ons[CILIUM.workload]
    drill, old = Drill(cluster=cluster), add_on.images
    drill.settings["add_ons"] = [
        {"release": "system/cilium", "chart": "vendor/cilium", "version": "1.17.1"}
        if is_helm
        else {name: getattr(CILIUM, name) for name in ("workload", "version", "install", "dry_run")}
    ]
    await drill.upgrade(ADD_ONS_ONLY.kubernetes, "--etcd keep")
    upgrade = re.findall(r"pawl report (\S+)", drill.out)[0]
    drill.deploy(Deployment("kube-system", "cilium", 2, kind="DaemonSet"))
    await drill.wait(60)
    drill.world.pods.webhooks, new = (HOOK,), add_on.images
    assert await drill.pawl(f"rollback {upgrade} --yes") != 0
    assert f"would take down pods of {CILIUM.workload}" in drill.out
    assert add_on.images == new != old
    drill.world.pods.webhooks = ()
    assert await drill.pawl("run") == 0
    assert add_on.images == old
