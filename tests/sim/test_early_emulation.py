"""`pawl rollback --emulate` restores the old behavior of the control plane without a drain."""

import re
from math import inf
from typing import Any

import pytest

from pawl.cli import exit_codes
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.kube.facts import AdmissionWebhook
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.harness import virtual

EMULATE = f"rollback --to {OLD} --emulate --yes"
SMALL: dict[str, Any] = {"kubernetes": NEW, "workloads": False, "workers": 2}


def drains(drill: Drill) -> list[str]:
    return [change.target for change in drill.world.changes if change.verb in ("cordon", "evict")]


@pytest.mark.parametrize(
    ("afterward", "kubeadm"),
    [
        ("rollback", True),
        ("upgrade", False),
        pytest.param("rollback", False, marks=pytest.mark.full),
        pytest.param("upgrade", True, marks=pytest.mark.full),
    ],
)
@virtual
async def test_emulation_repairs_a_webhook_and_both_next_steps_work(
    afterward: str, kubeadm: bool
) -> None:
    drill = Drill(kubeadm=kubeadm, etcd_version="3.6.14", **SMALL)
    pods, web = drill.world.pods, Deployment("shop", "web", 2, service=True)
    backend = Deployment("policy", "admission", 2, service=True, breaks_on="1.34")
    drill.deploy(web, backend)
    await drill.wait(600)
    hook = AdmissionWebhook(name="p", service="policy/admission", pods=True, resources=("pods",))
    pods.webhooks = (hook,)
    drill.rejects_pods = lambda: not pods.serving(backend)

    assert await drill.pawl(f"rollback --to {OLD}") == 0
    recommended = re.findall(r"^    pawl (.*)$", drill.out, re.MULTILINE)[0]
    assert f"{recommended} --yes" == EMULATE
    assert await drill.pawl(EMULATE) == 0
    assert "PAWL-B011" in drill.out
    assert re.search(r"admission.* recovered after", drill.out)
    assert (drill.serves(), drains(drill)) == (["1.33"] * 3, [])
    assert set(drill.versions("kube-scheduler")) == {OLD}
    assert await drill.pawl(EMULATE) == 0
    assert "Nothing to roll back" in drill.out

    await drill.pawl("status")
    (command,) = re.findall(rf"`pawl ({afterward} [^`]+)`", " ".join(drill.out.split()))
    backend.breaks_on = "" if afterward == "upgrade" else backend.breaks_on
    assert await drill.pawl(f"{command} --yes") == 0
    assert ("Readiness check" in drill.out) == bool(drains(drill)) == (afterward == "rollback")
    version = OLD if afterward == "rollback" else NEW
    assert {*drill.versions(API), *drill.versions("kubelet")} == {version}
    assert drill.serves() == [version[:4]] * 3
    assert all(" of node " in violation for violation in drill.world.violations)
    assert pods.lowest["web"] > 0


@virtual
async def test_emulation_stops_if_a_kubelet_fails() -> None:
    drill = Drill(**SMALL)
    drill.once(lambda: "1.33" in drill.serves(), lambda: drill.crash("kubelet", "worker-1"))
    assert await drill.pawl(EMULATE)
    assert "node worker-1 is no longer Ready" in drill.out
    assert await drill.pawl("rollback --to 1.33 --yes") == 0
    assert set(drill.versions("kubelet")) == {OLD}


@virtual
async def test_emulation_stops_if_kube_proxy_fails() -> None:
    drill = Drill(**SMALL)

    def break_proxy() -> None:
        drill.world.add_ons[KUBE_PROXY].complete_at = inf

    drill.once(lambda: "1.33" in drill.serves(), break_proxy)
    assert await drill.pawl(EMULATE)
    assert "1 kube-proxy pod is not Ready" in drill.out
    assert "1.34" in drill.serves()


@virtual
async def test_emulation_is_refused_for_a_binary_without_it() -> None:
    drill = Drill(**(SMALL | {"kubernetes": "1.31.4"}))
    assert await drill.pawl("rollback --to 1.30.3 --emulate --yes") == exit_codes.REFUSED
    assert "cannot emulate 1.30.3" in drill.out
    assert await drill.pawl("rollback --to 1.30.3") == 0
    assert "--emulate" not in drill.out
