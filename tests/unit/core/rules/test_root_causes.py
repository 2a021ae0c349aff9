"""A refusal lists one finding per cause."""

from typing import Any

import anyio
import pytest
from msgspec.structs import replace

from pawl.cli.commands.plan import refusal_code
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import Certificate, ClusterState, Installed, Unread
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.facts.workloads import Workload
from pawl.core.model.findings import Code, Subject, finding
from pawl.core.model.plan import Target
from pawl.core.model.release_notes import EvaluatedNote, ReleaseNote
from pawl.core.model.settings.config import Config
from pawl.core.model.waivers import Waiver
from pawl.core.planning.planner import plan
from pawl.core.preflight.plan_evidence import PlanEvidence
from pawl.core.rules.root_causes import root_causes
from pawl.simulator.cluster import SimCluster
from pawl.simulator.virtual import run_virtual
from support.cluster_states import cluster, config

TARGET = Target(kubernetes="1.37.0")


def powered_off(*names: str) -> ClusterState:
    """Return a cluster in which these workers are down."""
    state = cluster()
    return replace(
        state,
        hosts=tuple(replace(h, reachable=h.name not in names) for h in state.hosts),
        nodes=tuple(replace(n, ready=n.name not in names) for n in state.nodes),
        unread=tuple(Unread(source=f"host {name}", why="connection timed out") for name in names),
    )


def refusal(state: ClusterState, **options: object) -> Refused:
    with pytest.raises(Refused) as caught:
        plan(state, TARGET, config(state), **options)  # type: ignore[arg-type]
    return caught.value


def test_powered_off_worker_is_one_finding_that_names_its_symptoms() -> None:
    refused = refusal(powered_off("worker-1"))
    (reason,) = refused.reasons
    assert reason.startswith("PAWL-H002 host worker-1")
    assert "connection timed out" in reason
    assert "node worker-1 is not Ready (PAWL-N001)" in reason
    assert refusal_code(refused) == 2


def test_each_failed_machine_is_its_own_cause() -> None:
    state = powered_off("worker-1")
    nodes = tuple(replace(n, ready=False) for n in state.nodes[:2])
    reasons = refusal(replace(state, nodes=(*nodes, *state.nodes[2:]))).reasons
    assert [r.partition(":")[0] for r in reasons] == [
        "PAWL-H002 host worker-1",
        "PAWL-N001 node worker-2",
    ]


def test_unrelated_blocker_on_an_unreachable_machine_is_kept() -> None:
    blockers = [
        finding(Code.HOST_UNREACHABLE, "host worker-1", "is unreachable.", ""),
        finding(Code.RUNTIME_TOO_OLD, "containerd 1.5 on worker-1", "is too old.", ""),
    ]
    assert root_causes(blockers, cluster()) == blockers


def test_removed_flag_is_not_repeated_by_the_target_binary() -> None:
    place = "worker-1:/kubelet.env:1"
    removed = finding(Code.FLAG_REMOVED, "kubelet on worker-1", "runs with --old.", "", where=place)
    same = finding(
        Code.BINARY_REJECTS_CONFIG, "kubelet on worker-1", "kubelet rejects --old", "", where=place
    )
    other = replace(same, where="worker-1:/config.yaml:7")
    assert root_causes([same, other, removed], cluster()) == [
        replace(removed, message="runs with --old. kubelet rejects --old (PAWL-C010)."),
        other,
    ]


@pytest.mark.parametrize(
    ("verdict", "waived", "codes"),
    [
        ("needs review", False, ["PAWL-U012"]),
        ("applies", False, ["PAWL-K001", "PAWL-U012"]),
        ("needs review", True, ["PAWL-K001"]),
    ],
)
def test_undecided_note_is_deferred_only_while_an_unread_source_refuses(
    verdict: str, waived: bool, codes: list[str]
) -> None:
    item = ReleaseNote(id="1-a", version="1.37.0", section="Urgent", category="urgent", text="Act.")
    use = HostUse(host="cp-1", unread=(Unread(source="/etc/x.yaml", why="permission denied"),))
    evidence = PlanEvidence(uses=(use,), notes=(EvaluatedNote(item=item, verdict=verdict),))  # type: ignore[arg-type]
    waiver = Waiver(code="PAWL-U012", owner="ada", expires="2099-01-01", reason="not used")
    refused = refusal(cluster(), evidence=evidence, waivers=[waiver] * waived)
    assert [reason.split()[0] for reason in refused.reasons] == codes


@pytest.mark.parametrize("options", [{"kubeadm": True, "etcd_version": "3.6.8"}, {"stacked": True}])
def test_powered_off_control_plane_is_one_finding(options: dict[str, Any]) -> None:
    async def observe() -> tuple[ClusterState, Config]:
        simulated = SimCluster(elections=None, **options)
        simulated.world.reboot("cp-2", 3600.0)
        await anyio.sleep(120)
        return simulated.state(), simulated.config

    state, settings = run_virtual(observe())
    with pytest.raises(Refused) as caught:
        plan(state, Target(kubernetes="1.37.0", etcd="3.6.14"), settings)
    assert [reason.partition(":")[0] for reason in caught.value.reasons] == ["PAWL-H002 host cp-2"]


def test_expiring_ca_on_every_host_is_one_finding() -> None:
    state = cluster()
    copies = tuple(
        Certificate(where=path, subject="CN=kubernetes", not_after=state.taken_at + 86_400)
        for path in ("/pki/ca.crt", "/kubelet.conf")
    )
    state = replace(state, hosts=tuple(replace(h, certificates=copies) for h in state.hosts))
    (reason,) = refusal(state).reasons
    assert reason.startswith("PAWL-H003 certificate /pki/ca.crt on ")
    assert "/kubelet.conf on " in reason


def test_missing_file_is_not_also_reported_as_unreadable() -> None:
    missing = finding(
        Code.FILE_MISSING, "/audit.yaml on cp-1", "does not exist.", "Restore the file."
    )
    unread = finding(
        Code.CONFIG_UNREAD, "/audit.yaml (audit policy of kube-apiserver) on cp-1", "no.", ""
    )
    assert root_causes([missing, unread], cluster()) == [missing]


def test_pdb_that_a_lost_node_uses_up_is_not_a_second_blocker() -> None:
    db = Workload(kind="StatefulSet", namespace="a", name="db", desired=3, ready=2, nodes=("w",))
    state = replace(cluster(), workloads=(db, replace(db, name="other", nodes=("x",))))
    lost = finding(Code.NODE_NOT_READY, Subject("node", "w"), "is not Ready.", "Fix it.")
    symptom, unrelated = (
        Obstacle(
            code="PAWL-W103", subject="pdb", workload=f"a/StatefulSet/{n}", message="", remedy=""
        ).without_details()
        for n in ("db", "other")
    )
    assert root_causes([lost, symptom, unrelated], state) == [lost, unrelated]


def test_error_text_from_a_host_does_not_change_the_findings_or_the_exit_code() -> None:
    unread = Unread(source="host worker-1", why="banner: cannot become root (PAWL-E001).")
    refused = refusal(replace(powered_off("worker-1"), nodes=cluster().nodes, unread=(unread,)))
    assert {f.code for f in refused.blockers} == {"PAWL-H001", "PAWL-H002"}
    assert refusal_code(refused) == 3


def test_reworded_findings_are_still_merged() -> None:
    state = powered_off("worker-1")
    reworded = [replace(f, subject="x", message="y") for f in refusal(state).blockers]
    assert [f.code for f in root_causes(reworded, state)] == ["PAWL-H002"]


def test_failed_jump_host_is_one_finding() -> None:
    state, why = cluster(), "the jump host gate cannot be reached"
    sources = (*(f"host {h.name}" for h in state.hosts), "nodes", "etcd member list")
    hosts = tuple(replace(h, reachable=False, installed=()) for h in state.hosts)
    unread = tuple(Unread(source=source, why=why) for source in sources)
    refused = refusal(replace(state, hosts=hosts, members=(), nodes=(), unread=unread))
    (reason,) = refused.reasons
    assert why in reason
    assert refusal_code(refused) == 3


def test_ready_workers_with_the_same_login_error_are_one_finding() -> None:
    state = replace(powered_off("worker-1", "worker-2"), nodes=cluster().nodes)
    (reason,) = refusal(state).reasons
    assert "This also affects worker-2." in reason


def test_blocked_etcd_port_is_one_finding_unless_etcd_is_stopped() -> None:
    unread = Unread(source="etcd member list", why="no route to host", cause="connection")
    state = replace(cluster(), members=(), unread=(unread,))
    (reason,) = refusal(state).reasons
    assert "no route to host" in reason
    assert "ssh.forward" in reason
    stopped = (Installed(component="etcd", state="failed"),)
    hosts = tuple(replace(h, installed=stopped) if "etcd" in h.roles else h for h in state.hosts)
    assert "ssh.forward" not in str(refusal(replace(state, hosts=hosts)))


def test_unreachable_api_is_one_finding() -> None:
    state, why = cluster(), "the credential plugin failed"
    servers = tuple(replace(a, version=None, ready=False, checks=()) for a in state.api_servers)
    unread = tuple(Unread(source=source, why=why) for source in ("nodes", "pods"))
    (reason,) = refusal(replace(state, api_servers=servers, nodes=(), unread=unread)).reasons
    assert why in reason
