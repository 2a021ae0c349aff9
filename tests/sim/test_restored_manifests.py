"""A run repeats a finalized node's steps if another tool restores any of its old manifests."""

import pytest

from pawl.core.rules.invariants import violations
from support.sampling import full
from support.sim.drill import API, CONTROL_PLANE, Drill
from support.sim.harness import virtual
from support.sim.settings import NEW, OLD

CONTROLLERS = ("kube-controller-manager", "kube-scheduler")


@pytest.mark.parametrize("during", [CONTROL_PLANE, full(("worker-1",))], ids="+".join)
@pytest.mark.parametrize(
    "restored",
    [(API,), CONTROLLERS[1:], full((API, *CONTROLLERS)), full(CONTROLLERS[:1])],
    ids="+".join,
)
@virtual
async def test_run_completes_with_every_component_upgraded(restored, during) -> None:
    d = Drill(workers=2)
    pending = [*restored]
    old_flags = {name: dict(d.world.hosts[name].flags) for name in CONTROL_PLANE}

    def restore(_: object) -> None:
        hosts = (d.world.hosts[name] for name in CONTROL_PLANE)
        host = next((each for each in hosts if each.current["kube-scheduler"] == NEW), None)
        while host and pending:
            component = pending.pop()
            host.current[component] = OLD
            host.flags[component] = old_flags[host.name].get(component, ())
            host.units[component].state = "down"
            d.world.excused.add(host.name)
            d.world.start(host, component)

    for node in during:
        d.world.on("after", "cordon", node, restore)
    code = await d.pawl(f"upgrade --to {NEW} --yes")
    assert not pending
    assert code in (0, 1), d.out
    assert d.serves() == ["1.34"] * 3
    assert {version for c in (API, *CONTROLLERS) for version in d.versions(c)} == {NEW}
    assert violations(d.cluster.state()) == ()
    await d.pawl("report")
    assert "repeated step" in d.out
