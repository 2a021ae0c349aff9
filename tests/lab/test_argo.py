"""deploy/argo upgrades simulated clusters on a real Argo Workflows controller, with PostgreSQL."""

import json
import time
from collections.abc import Callable
from pathlib import Path

import anyio

from lab.sources import argo as argo_source
from pawl.app.factories.store import open_journal
from pawl.cli.commands.demo import NEW, SCENARIOS
from pawl.core.adapters.config import load_config
from pawl.core.model.events import AnyEvent, RunStarted, StepDone, of_type
from pawl.web.dashboard import Dashboard
from pawl.web.served_clusters import load_served_clusters
from support.lab.argo import FULL_SPEED, Argo
from support.lab.ecosystem.workloads import Object
from support.lab.machines import LabMaker
from support.versions import OLD

HEALTHY, CRASHING, BROKEN = (SCENARIOS[name][1] for name in ("sandbox", "crash", "bad-release"))
CLUSTERS = {
    "dev-1": HEALTHY,
    "dev-2": CRASHING,  # pawl receives SIGKILL while an API server is stopped
    "staging-1": HEALTHY,
    "staging-2": BROKEN,
    "staging-3": HEALTHY,
    "prod-1": HEALTHY,
}
TIMEOUT_SECONDS = 1800


def wave(prefix: str) -> str:
    return json.dumps([name for name in CLUSTERS if name.startswith(prefix)])


def events(argo: Argo, cluster: str) -> list[AnyEvent]:
    journal = open_journal(load_config(argo.files[cluster], offline=True))
    return [event for run in journal.runs() for event in journal.events(run)]


def web_ui_statuses(argo: Argo) -> dict[str, str]:
    dashboard = Dashboard(load_served_clusters([*argo.files.values()]))
    anyio.run(dashboard.poll)
    return {name: cluster.status.kind for name, cluster in dashboard.clusters.items()}


def wait_for(argo: Argo, workflow: str, condition: Callable[[Object], object]) -> Object:
    """Return the workflow's status once it meets the condition. Fails if it ends before that."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition(status := argo.workflow_status(workflow)):
        assert not status.get("finishedAt"), (status.get("message"), logs(argo))
        assert time.monotonic() < deadline, status
        time.sleep(3)
    return status


def logs(argo: Argo) -> str:
    return argo.kubectl("logs", "-npawl", "-lpawl.dev/cluster", "-cmain", "--prefix")


def nodes(status: Object, template: str) -> list[Object]:
    found = (n for n in status["nodes"].values() if n.get("templateName") == template)
    return sorted(found, key=lambda node: node["startedAt"])


def exit_codes(status: Object, cluster: str) -> list[str]:
    pods = [n for n in nodes(status, "pawl") if n["type"] == "Pod" and cluster in n["displayName"]]
    return [pod.get("outputs", {}).get("exitCode") for pod in pods]


def test_waves_resume_killed_pods_stop_at_a_failure_and_wait_for_approval(
    lab_maker: LabMaker, tmp_path: Path
) -> None:
    software = argo_source.ensure()
    argo = Argo(lab_maker("argo", layout="kubeadm", kubernetes=OLD, workers=0), tmp_path)
    argo.install(software)
    for name, cluster in CLUSTERS.items():
        argo.add_cluster(name, cluster)
    common = {"version": NEW, "soak": "5s", "prod": wave("prod")}

    argo.set_speed("dev-1", 1)  # so that its run is unfinished when its pod is deleted
    argo.submit("first", dev=wave("dev"), staging=wave("staging"), **common)
    wait_for(argo, "first", lambda _: [*of_type(events(argo, "dev-1"), StepDone)])
    argo.set_speed("dev-1", FULL_SPEED)
    argo.kubectl("delete", "pod", "-npawl", "-lpawl.dev/cluster=dev-1", "--grace-period=1")
    status = wait_for(argo, "first", lambda status: status["phase"] == "Failed")

    statuses = dict.fromkeys(CLUSTERS, "done") | {"staging-2": "failed", "staging-3": "idle"}
    assert web_ui_statuses(argo) == statuses | {"prod-1": "idle"}, logs(argo)
    for name in ("dev-1", "dev-2"):
        first, second = of_type(events(argo, name), RunStarted)
        assert first.run == second.run
        assert first.operator.partition("/")[0] != second.operator.partition("/")[0]
    assert exit_codes(status, "dev-2") == ["137", "0", "0"], "killed, resumed and rechecked"
    assert exit_codes(status, "staging-2") == ["4"], "a failed run is not retried"
    assert exit_codes(status, "staging-3") == [], "it exceeds the concurrency limit"
    assert [node["phase"] for node in nodes(status, "soak")] == ["Succeeded"]
    assert not nodes(status, "approval")

    argo.submit("second", dev="[]", staging='["staging-1"]', **common)
    status = wait_for(argo, "second", lambda status: nodes(status, "approval"))
    [approval] = nodes(status, "approval")
    assert (approval["phase"], exit_codes(status, "prod-1")) == ("Running", [])
    argo.resume("second", approval["id"])
    wait_for(argo, "second", lambda status: status["phase"] == "Succeeded")
    assert web_ui_statuses(argo) == statuses
    assert len([*of_type(events(argo, "staging-1"), RunStarted)]) == 1
