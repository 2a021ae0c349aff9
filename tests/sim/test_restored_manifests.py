"""If another tool restores old manifests, a run names them and upgrades only their pods again."""

import json

import pytest

from pawl.core.model.changes import UnannouncedChange
from pawl.core.model.errors import ChangedOutside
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
    pending, files, first_change = [*restored], [], []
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
            path = f"/etc/kubernetes/manifests/{component}.yaml"
            host.edited[path] = (component, d.world.now)
            files.append(f"{path} on {host.name} was changed outside pawl at ")
            first_change[:] = [(host.name, len(d.world.changes))]

    for node in during:
        d.world.on("after", "cordon", node, restore)
    code = await d.pawl(f"upgrade --to {NEW} --yes")
    assert not pending
    assert code in (0, 1), d.out
    assert d.serves() == ["1.34"] * 3
    assert {version for c in (API, *CONTROLLERS) for version in d.versions(c)} == {NEW}
    assert violations(d.cluster.state()) == ()
    ((host, index),) = first_change
    stops = [c.target.split("/") for c in d.world.changes[index:] if c.verb == "stop"]
    # A leading controller hands its Lease over before its API server stops.
    ignored = CONTROLLERS if API in restored else ()
    stopped = [name for on, name in stops if on == host and name not in ignored]
    assert sorted(stopped) == sorted(set(restored).difference(ignored))
    await d.pawl("report -o json")
    tasks = json.loads(d.out)["follow_ups"]
    assert sorted(task.partition(" at ")[0] + " at " for task in tasks[: len(files)]) == sorted(
        files
    )
    assert "outside pawl" not in tasks[len(files)]
    assert "repeated step" in d.out


@virtual
async def test_write_that_meets_another_change_is_reported_and_repeated() -> None:
    d = Drill(workers=1)
    pending = [UnannouncedChange(subject="cp-2:/etc/flags", diff=(), foreign_at=86_400.0)]

    def reject(_: object) -> None:
        if pending:
            raise ChangedOutside(pending.pop())

    d.world.on("before", "stop", f"cp-2/{API}", reject)
    assert await d.pawl(f"upgrade --to {NEW} --yes") == 0, d.out
    sentence = "/etc/flags on cp-2 was changed outside pawl at 1970-01-02 00:00:00 UTC."
    await d.pawl("report -o json")
    assert json.loads(d.out)["follow_ups"][0].startswith(f"{sentence} Stop the tool")
