"""Upgrade and roll back a kubeadm control plane with stacked etcd by replacing its machines.

kubeadm, etcd, Kubernetes, containerd and HAProxy are real, and each new machine runs its own
`kubeadm join`. The machines are containers with systemd. The cloud is emulated: `lab.groups`
creates and deletes them for the `command` driver. pawl has SSH access only to the load balancer.
The second test continues with the cluster of the first.
"""

import json
import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

import msgspec
import pytest
import yaml

from lab.cluster import Lab
from lab.groups import LabGroup, use_groups
from lab.probe import Prober
from lab.versions import ETCD
from pawl.core.adapters.config import load_config
from support.lab import discovery
from support.lab.api_user import ApiUser
from support.lab.fault_injection import QUICK, merged
from support.lab.health import wait_until_healthy
from support.lab.journal_checks import may_fail
from support.lab.machines import LabMaker
from support.lab.pawl_process import Event, Pawl, PawlRun
from support.lab.version_results import record
from support.versions import NEW, OLD

NEW_ETCD = ETCD["3.6"]
FAILED_JOIN_SECONDS = 100


@pytest.fixture(scope="module")
def lab(lab_maker: LabMaker) -> Lab:
    sizes = {"control_planes": 3, "workers": 0}
    return lab_maker("stacked", layout="kubeadm", kubernetes=OLD, etcd_to=("3.6",), **sizes)


@pytest.fixture(scope="module")
def pawl(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Pawl:
    """Run `pawl init --no-ssh`, and add the group, the load balancer and short soaks."""
    directory, known = tmp_path_factory.mktemp("pawl"), load_config(lab.dir.config)
    assert known.etcd is not None
    wait_until_healthy(lab, all_mirror_pods=True)
    etcd = (f"--etcd-{name}={getattr(known.etcd, name)}" for name in ("ca", "cert", "key"))
    discovery.pawl(directory, "init", "--no-ssh", f"--kubeconfig={lab.dir.kubeconfig}", *etcd)
    balancer = {
        "hosts": known.with_role("load-balancer"),
        "ssh": known.ssh,
        "load_balancer": known.load_balancer,
    }
    additions = json.loads(msgspec.json.encode(balancer))
    config = discovery.with_lab_settings(directory, known.artifacts, policy=QUICK, **additions)
    use_groups(lab, config, "control-plane")
    pawl = Pawl(lab, config)
    pawl.waive_control_plane_skew()
    return pawl


def machines(lab: Lab) -> set[str]:
    return {m.name for m in lab.dir.machines() if m.role == "control-plane"}


def call_etcd(lab: Lab, machine: str, method: str) -> Any:
    pki = lab.dir.pki
    tls = ssl.create_default_context(cafile=pki / "etcd-ca.crt")
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 sets it.
    tls.load_cert_chain(pki / "pawl-etcd-client.crt", pki / "pawl-etcd-client.key")
    opener = build_opener(ProxyHandler({}), HTTPSHandler(context=tls))
    url = f"https://{lab.machine(machine).address()}:2379/v3/{method}"
    with opener.open(url, b"{}", 30) as response:
        return json.load(response)


def assert_runs(lab: Lab, kubernetes: str, etcd: str) -> None:
    """Check without pawl that each of three machines has one voter, one Node and these versions."""
    wait_until_healthy(lab, all_mirror_pods=True)
    names = machines(lab)
    members = call_etcd(lab, min(names), "cluster/member/list")["members"]
    assert sorted(m.get("name", "") for m in members) == sorted(names)
    assert len(names) == 3
    assert not any(m.get("isLearner") for m in members)
    assert {call_etcd(lab, name, "maintenance/status")["version"] for name in names} == {etcd}
    with closing(Prober(lab.spec, lab.pki)) as client:
        address = str(lab.spec.network.load_balancer)
        nodes = client.request(address, "GET", "/api/v1/nodes")["items"]
        pods = client.request(address, "GET", "/api/v1/namespaces/kube-system/pods")["items"]
    kubelets = {n["metadata"]["name"]: n["status"]["nodeInfo"]["kubeletVersion"] for n in nodes}
    assert kubelets == dict.fromkeys(names, f"v{kubernetes}")
    images = {p["spec"]["containers"][0]["image"] for p in pods if p["spec"]["nodeName"] in names}
    assert {i.rpartition(":")[2] for i in images if "/kube-" in i} == {f"v{kubernetes}"}


@contextmanager
def independent_client(lab: Lab) -> Iterator[ApiUser]:
    """Write ConfigMaps through the load balancer, and check that none is lost."""
    user = ApiUser(str(lab.spec.network.load_balancer), lab.dir.pki)
    with user.measuring():
        yield user
    acknowledged, lost = user.count_writes()
    print(f"{lost} of {acknowledged} writes lost; {user.requests} requests:", user.failures)
    assert (bool(acknowledged), lost) == (True, 0)


@contextmanager
def short_join_timeout(config: Path) -> Iterator[None]:
    text = config.read_text()
    timeout = {"policy": {"timeouts": {"machine_ready": FAILED_JOIN_SECONDS}}}
    config.write_text(yaml.safe_dump(merged(yaml.safe_load(text), timeout)))
    yield
    config.write_text(text)


def is_member_removed(event: Event) -> bool:
    return (event["event"], event.get("effect")) == ("effect-done", "remove-member")


def test_upgrade_survives_a_failed_join_and_a_kill(lab: Lab, pawl: Pawl) -> None:
    before, old = pawl.complete_status(), machines(lab)
    pawl.plan("--to", NEW, "--etcd", NEW_ETCD)
    with independent_client(lab) as user:
        LabGroup(lab, "control-plane").break_next_member()
        may_fail("/replace/")
        with short_join_timeout(pawl.config):
            failed = PawlRun(pawl)
            assert failed.finish() != 0
        assert len(failed.done("remove-member")) == 1, failed.diagnostics()
        assert machines(lab) == old
        members = call_etcd(lab, min(old), "cluster/member/list")["members"]
        assert sorted(m.get("name", "") for m in members) == sorted(old)

        killed = PawlRun(pawl)
        assert killed.kill_at(is_member_removed), killed.diagnostics()
        PawlRun(pawl).assert_completes()

    assert_runs(lab, NEW, NEW_ETCD)
    assert machines(lab).isdisjoint(old)
    note = (
        "stacked etcd in a machine group, no SSH, one failed join, killed once; "
        f"{len(user.failures)} of {user.requests} requests of an independent client failed"
    )
    measured = pawl.measured()
    assert measured.etcd is not None
    assert measured.etcd.lost == 0
    record("stacked-group", "kubeadm", before, pawl.complete_status(), measured, note)


def test_rollback_replaces_the_machines_and_keeps_etcd(lab: Lab, pawl: Pawl) -> None:
    assert_runs(lab, NEW, NEW_ETCD)
    pawl.digest = pawl.json("rollback", f"--to={OLD}")["digest"]
    pawl("approve", pawl.digest)
    with independent_client(lab):
        PawlRun(pawl).assert_completes()
    assert_runs(lab, OLD, NEW_ETCD)
