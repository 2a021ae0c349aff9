"""Incidents on an upgraded kubeadm lab, which an operator resolves with pawl's first advice.

Each incident prints its diagnosis, its time to recovery and its writes. See `hand_edits` for the
audit policy that the API servers need.
"""

import re
import shlex
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import takewhile

from lab.probe import wait
from support.lab.fault_injection import Cluster
from support.lab.hand_edits import FLAGS, MANIFEST, POLICY
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL, assert_runs
from support.lab.pawl_process import Pawl
from support.lab.rescue import (
    CONTROL_PLANE,
    crashing,
    flapping,
    kill,
    served_versions,
    until_restarted,
)
from support.lab.terminal import at_terminal
from support.versions import PREBUILT

OLD, NEW = PREBUILT
API, SCHEDULER = "kube-apiserver", "kube-scheduler"
MAX_LINES = 15
AFTER_REPAIR = "Planning the rest"
PEER_KEY = "/etc/kubernetes/pki/etcd/peer.key"
DROP_IN = "/etc/systemd/system/kubelet.service.d/99-crash.conf"
CRASH = f"[Service]\nExecStartPre=/bin/sh -c '! /usr/bin/kubelet --version | grep -F {NEW}'\n"


def diagnosis(pawl: Pawl) -> str:
    """Return the diagnosis of `pawl status`, after checking that it is short."""
    output = pawl.ended("status").stdout
    print(output, flush=True)
    assert "\nDiagnosis\n" in output
    lines = [*takewhile(bool, output.partition("\nDiagnosis\n")[2].splitlines())]
    print(f"The diagnosis has {len(lines)} lines.", flush=True)
    assert len(lines) <= MAX_LINES
    return "\n".join(lines)


def first_command(text: str) -> str:
    found = re.search(r"^ +((?:sudo|pawl) .*?) *$", text, re.MULTILINE)
    assert found, text
    return found[1]


def advised_rollback(pawl: Pawl) -> list[str]:
    """Return the arguments of the diagnosis's first command, without those that `pawl` adds."""
    command = re.sub(r" --config \S+", "", first_command(diagnosis(pawl)))
    program, *words = shlex.split(command)
    assert (program, words[0]) == ("pawl", "rollback")
    return words


def is_stated(sentence: str, text: str) -> bool:
    """Return whether a text contains a sentence, wherever its lines are wrapped."""
    return sentence in " ".join(text.split())


@contextmanager
def without_lost_writes(cluster: Cluster) -> Iterator[None]:
    """Create ConfigMaps during the block. Requests may fail, but no acknowledged write is lost."""
    user = cluster.api_user()
    with user.measuring():
        yield
    written, lost = user.count_writes()
    print(f"{lost} of {written} acknowledged writes were lost.", flush=True)
    assert written
    assert not lost


@contextmanager
def timing(**conditions: Callable[[], bool]) -> Iterator[dict[str, float]]:
    """Measure the seconds from the start of the block until each condition holds, and wait for
    them after the block."""
    start, seconds = time.monotonic(), dict[str, float]()

    def measure(name: str) -> None:
        wait(name, conditions[name], interval=0.5)
        seconds[name] = time.monotonic() - start
        print(f"Recovery of {name}: {seconds[name]:.1f} s", flush=True)

    with ThreadPoolExecutor() as threads:
        results = threads.map(measure, conditions)
        yield seconds
        list(results)


def api_recovery(cluster: Cluster, version: str) -> dict[str, Callable[[], bool]]:
    """Return the conditions that one and that all API servers are ready with a version."""
    return {
        "first": lambda: version in served_versions(cluster),
        "all": lambda: served_versions(cluster) == [version] * len(CONTROL_PLANE),
    }


def missing_audit_policy(cluster: Cluster, pawl: Pawl) -> None:
    with without_lost_writes(cluster):
        with until_restarted(cluster, API, CONTROL_PLANE, times=2):
            for host in CONTROL_PLANE:
                cluster.ssh(host, f"mv {POLICY} /root/policy.yaml")
                kill(cluster, host, API)
        refused = at_terminal(pawl, "rollback", "--to", OLD, "--yes")
        with timing(**api_recovery(cluster, NEW)):
            text = diagnosis(pawl)
            for host in CONTROL_PLANE:
                cluster.ssh(host, f"mv /root/policy.yaml {POLICY}")
                cluster.ssh(host, first_command(text))
        wait_until_healthy(cluster.lab)
    assert refused.exit_code == 2
    assert len(refused.lines) <= MAX_LINES
    for output in (text, refused.text):
        assert is_stated(f"because {POLICY} does not exist", output)
        assert is_stated("The version is not the cause", output)
        assert "waive" not in output
    assert "pawl rollback" not in pawl.ended("status").stdout


def backup_manifest(cluster: Cluster, pawl: Pawl) -> None:
    """An operator has begun a rollback by hand, and has left a backup beside the manifest.

    The incident ends when the edit takes effect. The new scheduler beside the old API server stays
    unready.
    """
    with without_lost_writes(cluster):
        cluster.ssh("cp-1", f"cp {MANIFEST} {MANIFEST}.bak && sed -i s/v{NEW}/v{OLD}/ {MANIFEST}")
        refused = at_terminal(pawl, "rollback", "--to", OLD)
        with timing(edit=lambda: sorted(served_versions(cluster)) == [OLD, NEW, NEW]):
            text = diagnosis(pawl)
            cluster.ssh("cp-1", first_command(text))
    assert refused.exit_code == 2
    assert len(refused.lines) <= MAX_LINES
    for output in (text, refused.text):
        assert is_stated(f"a second manifest defines it: {MANIFEST}.bak", output)
        assert "--authorization-mode" not in output


def repair_as_advised(pawl: Pawl) -> None:
    """Run the first command of the diagnosis, and interrupt it between the repair and the rest."""
    session = at_terminal(pawl, *advised_rollback(pawl), interrupt_at=AFTER_REPAIR)
    assert session.questions == 1
    assert AFTER_REPAIR in session.text


def flapping_api_servers(cluster: Cluster, pawl: Pawl) -> None:
    with without_lost_writes(cluster), flapping(cluster), timing(**api_recovery(cluster, OLD)):
        repair_as_advised(pawl)


def three_unrelated_faults(cluster: Cluster, pawl: Pawl) -> None:
    """The new schedulers and one new kubelet crash, and an etcd member lacks its key. The incident
    ends with the complete rollback."""

    def schedules() -> bool:
        return cluster.ran("cp-1", "curl -sk https://127.0.0.1:10259/healthz").stdout == "ok"

    def has_kubelet() -> bool:
        return cluster.ran("worker-1", "curl -s http://127.0.0.1:10248/healthz").stdout == "ok"

    with without_lost_writes(cluster):
        cluster.write("worker-1", DROP_IN, CRASH)
        cluster.ssh("worker-1", "systemctl daemon-reload && ! systemctl restart kubelet")
        cluster.ssh("cp-3", f"mv {PEER_KEY} /root/peer.key")
        kill(cluster, "cp-3", "etcd")
        with crashing(cluster, SCHEDULER, NEW, *CONTROL_PLANE):
            is_lost = ("wait", "node/worker-1", "--for=condition=Ready=Unknown", "--timeout=5m")
            cluster.ssh("cp-1", *KUBECTL, *is_lost)
            with timing(scheduler=schedules, kubelet=has_kubelet):
                text = diagnosis(pawl)
                assert is_stated(f"because {PEER_KEY} does not exist", text)
                cluster.ssh("cp-3", f"mv /root/peer.key {PEER_KEY}")
                cluster.ssh("cp-3", first_command(text))
                wait("cp-3", lambda: len(served_versions(cluster)) == len(CONTROL_PLANE))
                session = at_terminal(pawl, *advised_rollback(pawl))
    assert (session.exit_code, session.questions) == (0, 1)
    assert_runs(cluster, OLD)
    for host in CONTROL_PLANE:
        assert set(FLAGS) <= set(cluster.ssh(host, f"ps -o args= -C {API}").split())
