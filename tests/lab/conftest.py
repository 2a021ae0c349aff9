"""Fixtures that create real test clusters (labs) and share them between tests where possible.

A lab is destroyed as soon as no later test needs it, because six idle clusters slow down any other
cluster. Lab names contain the pytest process ID, so the next session can clean up after a session
that was killed.

While you write tests, set PAWL_TEST_LAB=NAME to use an existing lab and leave it running.
"""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.cluster import Lab
from lab.kubeadm.releases import by_kubeadm, default_etcd
from lab.labs import open_lab
from lab.machines import host
from lab.store import default_root
from pawl.core.model.errors import Refused
from support.host_stalls import HostStalls
from support.lab import journal_checks
from support.lab.fault_injection import Cluster
from support.lab.machines import LabMaker, lab_spec
from support.lab.pawl_process import kill_all_runs
from support.versions import OLD

SHARED = {
    "etcd": "etcd_cluster",
    "small": "small_lab",
    "kubeadm": "kubeadm_lab",
}
"""The fixture name of each lab that several modules share. Other labs belong to a single module."""


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(HostStalls())


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Group the test modules that share a lab, so that the lab can be destroyed before other
    tests."""
    here = Path(__file__).parent
    shared: dict[Path, str] = {}
    for item in items:
        if item.path.is_relative_to(here):
            item.add_marker(pytest.mark.lab)
            names = set(SHARED.values()) & set(getattr(item, "fixturenames", ()))
            shared[item.path] = max(names, default=shared.get(item.path, ""))
    items.sort(key=lambda item: shared.get(item.path, ""), reverse=True)


def _orphaned_labs() -> list[str]:
    """Return the names of labs whose pytest process no longer exists."""
    found = []
    for path in default_root().glob("t*-*"):
        pid = path.name[1:].split("-", 1)[0]
        if pid.isdigit() and not Path("/proc", pid).exists():
            found.append(path.name)
    return found


@pytest.fixture(scope="session")
def created_labs() -> dict[str, Lab]:
    """Return the labs that this session created, by name suffix."""
    return {}


@pytest.fixture(scope="session", autouse=True)
def check_host_kernel_parameters() -> Iterator[None]:
    """Fail if a lab changed the kernel parameters of the test host."""
    names = (
        "kernel/panic",
        "kernel/panic_on_oops",
        "kernel/timer_migration",
        "vm/overcommit_memory",
    )
    before = {name: Path("/proc/sys", name).read_text() for name in names}
    yield
    assert {name: Path("/proc/sys", name).read_text() for name in names} == before


@pytest.fixture(autouse=True)
def check_journals_after_test() -> Iterator[None]:
    """After each test, kill any remaining runs and check the journals for unexpected events.

    A run left by a failed test would hold the lab's Lease and block the next test. The journal
    check finds problems on hosts that the test itself does not inspect.
    """
    yield
    kill_all_runs()
    assert journal_checks.collect_problems() == []


@pytest.fixture(scope="module", autouse=True)
def delete_unused_labs(
    request: pytest.FixtureRequest, created_labs: dict[str, Lab]
) -> Iterator[None]:
    """After a test module finishes, destroy the labs that no later test uses."""
    yield
    items = request.session.items
    last = max(i for i, item in enumerate(items) if item.path == request.path)
    later = {name for item in items[last + 1 :] for name in getattr(item, "fixturenames", ())}
    for suffix in [w for w in created_labs if SHARED.get(w) not in later]:
        created_labs.pop(suffix).down()


@pytest.fixture(scope="session")
def lab_maker(created_labs: dict[str, Lab]) -> Iterator[LabMaker]:
    """Yield a factory for labs. For example, `lab_maker("roll", workers=2)` returns a running lab.

    Keyword arguments are LabSpec fields, the `kubernetes` and `etcd` versions, and `to` and
    `etcd_to` for the upgrade targets on a kubeadm lab's mirror. With `start=False`, the factory
    only names the lab and registers it for cleanup.
    """
    try:
        host.check()
    except Refused as refused:
        pytest.skip(str(refused))
    for name in _orphaned_labs():
        open_lab(name).down()
    existing = os.environ.get("PAWL_TEST_LAB", "")

    def make(
        suffix: str,
        *,
        kubernetes: str = "1.36",
        etcd: str = "",
        to: tuple[str, ...] = (),
        etcd_to: tuple[str, ...] = (),
        start: bool = True,
        **fields: object,
    ) -> Lab:
        if existing:
            return open_lab(existing)
        lab = created_labs[suffix] = open_lab(f"t{os.getpid()}-{suffix}")
        if start:
            if fields.get("layout", "pawl") == "pawl":
                lab.up(lab_spec(lab.name, kubernetes, etcd or "3.5", **fields))
            else:
                spec = lab_spec(lab.name, kubernetes, etcd or default_etcd(kubernetes), **fields)
                lab.up(by_kubeadm(spec, spec.layout, to=to, etcd_to=etcd_to))
        return lab

    try:
        yield make
    finally:
        kill_all_runs()  # after an interrupt during the setup of a fixture
        for lab in created_labs.values():
            lab.down()


@pytest.fixture
def reused_lab(
    request: pytest.FixtureRequest, lab_maker: LabMaker, created_labs: dict[str, Lab]
) -> Iterator[LabMaker]:
    """Yield a factory like `lab_maker` that returns an earlier test's lab if it still exists.

    The lab is destroyed after a test that fails or is marked `irreversible`.
    """
    used, failures = set(), request.session.testsfailed

    def make(suffix: str, **fields: object) -> Lab:
        used.add(suffix)
        return created_labs.get(suffix) or lab_maker(suffix, **fields)

    yield make
    if request.session.testsfailed > failures or request.node.get_closest_marker("irreversible"):
        kill_all_runs()
        for suffix in used & created_labs.keys():
            created_labs.pop(suffix).down()


@pytest.fixture(scope="session")
def etcd_cluster(lab_maker: LabMaker, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """Return a three-member etcd cluster. Tests may change its version but must leave it
    healthy."""
    lab = lab_maker("etcd", kubernetes=OLD, control_planes=1, etcd_members=3, workers=0)
    return Cluster(lab, tmp_path_factory.mktemp("etcd"))


@pytest.fixture(scope="session")
def small_lab(lab_maker: LabMaker) -> Lab:
    """Return a lab with one machine per role. A test that breaks it must call `small_lab.up()`."""
    return lab_maker("small")


@pytest.fixture
def kubeadm_lab(reused_lab: LabMaker) -> Lab:
    """Return a kubeadm cluster with three control plane nodes (the last uses CRI-O) and two
    workers."""
    return reused_lab(
        "kubeadm", layout="kubeadm", etcd="3.6.8", control_planes=3, workers=2, cri_o=1
    )


@pytest.fixture(scope="session")
def kubespray_lab(lab_maker: LabMaker) -> Lab:
    """Return a cluster with the Kubespray layout, one control plane node and one worker."""
    return lab_maker("kubespray", layout="kubespray", etcd="3.6.8")
