"""Which tests `make test`, `make test-sim`, `make test-cluster` and each extended shard run.

tools/check runs a tier. tests/unit/tools/test_tiers.py checks that every test belongs to one.
As a script, this module validates a shard's name, so that a typo installs nothing. With
`--this-week`, it prints the shards for .github/workflows/shards.yml as JSON.
"""

import json
import sys
from datetime import UTC, date, datetime
from typing import NamedTuple

from lab.versions import RECENT_UPGRADES
from pawl.core.model.version_table import NEWEST_TESTED


class Suite(NamedTuple):
    """The arguments of one pytest process: paths or test IDs, and a marker expression."""

    name: str
    paths: tuple[str, ...]
    markers: str = ""


class Tier(NamedTuple):
    """The contents of one test command. The three groups of suites run in this order.

    Attributes:
        summary: What the tier tests, for the list of shards and the support matrix.
        suites: Tests that create no lab. Each suite is distributed over all CPUs.
        exclusive_labs: Lab tests that measure user impact, and therefore run one at a time.
        parallel_labs: Lab tests that mostly wait, slowest first. Several run at once.
        background: Tests that need only Python. They use the CPU time that the parallel labs leave.
        artifacts: The argument of tools/artifacts, or "" if the tier needs no binaries.
        newest: Whether to use the newest Kubernetes releases (tests/support/versions.py).
        covers: The entries of the README's support table (support_table.py) that the shard tests
            on a real cluster. They link to the shard once it has a record.
        tester_input: The variable that must name files that the tester provides, or "".
    """

    summary: str
    suites: tuple[Suite, ...] = ()
    exclusive_labs: tuple[Suite, ...] = ()
    parallel_labs: tuple[Suite, ...] = ()
    background: tuple[Suite, ...] = ()
    artifacts: str = "lab"
    newest: bool = True
    covers: tuple[str, ...] = ()
    tester_input: str = ""

    @property
    def all_suites(self) -> tuple[Suite, ...]:
        return (*self.suites, *self.exclusive_labs, *self.parallel_labs, *self.background)


def _labs(*names: str) -> tuple[Suite, ...]:
    """Return one suite per name. Modules joined with "+" share a process, and therefore a lab."""
    return tuple(
        Suite(name, tuple(f"tests/lab/test_{module}.py" for module in name.split("+")))
        for name in names
    )


def _kubeadm_upgrade(source: str, target: str, artifacts: str = "cluster") -> dict[str, Tier]:
    name = f"kubeadm-{source}-{target}"
    test = "tests/lab/test_versions.py::test_upgrade_under_load_loses_no_write_and_fails_no_request"
    tier = Tier(
        f"A kubeadm upgrade from {source} to {target}",
        exclusive_labs=(Suite(name, (f"{test}[{name}]",)),),
        artifacts=artifacts,
        newest=False,  # the test selects its own releases
        covers=("kubeadm", "containerd", "HAProxy", "Linux"),
    )
    return {name: tier}


def _kubeadm_rollback(old: str, new: str) -> dict[str, Tier]:
    name = f"rollback-{old}-{new}"
    test = "tests/lab/test_kubeadm_rollback.py::test_completed_upgrade_is_rolled_back_without_loss"
    tier = Tier(
        f"A completed kubeadm upgrade to {new} is rolled back to {old}, and repeated",
        exclusive_labs=(Suite(name, (f"{test}[{old}-{new}]",)),),
        artifacts="cluster",
        newest=False,
    )
    return {name: tier}


def _recent_versions() -> dict[str, Tier]:
    """Return the upgrade and rollback shards of each minor version that the release data gains."""
    shards: dict[str, Tier] = {}
    for old, new in RECENT_UPGRADES:
        shards |= _kubeadm_upgrade(old, new) | _kubeadm_rollback(old, new)
    return shards


def _campaign(seeds: tuple[int, ...], *other_tests: str) -> dict[str, Tier]:
    """Return the shard for the seeds of the fault campaign that share one lab."""
    name = f"campaign-{min(seeds)}-{max(seeds)}"
    tests = (*(f"test_random_faults_violate_no_guarantee[{seed}]" for seed in seeds), *other_tests)
    paths = tuple(f"tests/lab/test_fault_campaign.py::{test}" for test in tests)
    tier = Tier(
        f"Random faults during kubeadm upgrades and rollbacks, seeds {min(seeds)} to {max(seeds)}",
        exclusive_labs=(Suite(name, paths),),
        artifacts="cluster",
        newest=False,
    )
    return {name: tier}


_FAST = ("tests/unit", "tests/web")
_SIMULATED = ("tests/property", "tests/sim")
_PYTHON_ONLY = (*_SIMULATED, *_FAST, "tests/safety")
_REAL_SOFTWARE = ("tests/conformance", "tests/security")
_REHEARSAL_INCIDENTS = "tests/slow/test_rehearsal_incidents.py"
_ETCD_FAULTS = _labs("faults_etcd", "faults_replace")

SAFETY = Suite("safety", ("tests/safety",), "not system and not full")
"""The tests that must take every branch of the safety modules (`tool.coverage` in pyproject.toml).
Other tests must not count, so these run in a process of their own."""
TEST = Tier(
    "Static checks, the unit, web and safety tests, and the golden upgrades",
    suites=(Suite("python", ("tests/sim/test_golden.py", *_FAST), SAFETY.markers), SAFETY),
    artifacts="",
    newest=False,
)
SIM = Tier(
    "The simulator and property tests",
    suites=(Suite("simulations", _SIMULATED, SAFETY.markers),),
    artifacts="",
    newest=False,
)
CLUSTER = Tier(
    "Conformance, security, browser and simulator tests, and kubeadm and etcd upgrades with faults",
    suites=(
        Suite("system", _PYTHON_ONLY, "system"),
        Suite("conformance", ("tests/slow", *_REAL_SOFTWARE), "not full"),
    ),
    exclusive_labs=_labs("kubeadm_resume", "applications"),
    parallel_labs=_ETCD_FAULTS,
    background=SIM.suites,
    artifacts="cluster",
    newest=False,
)
CONFORMANCE = Tier(
    "The conformance and security tests, which the pull request workflow runs",
    suites=(Suite("conformance", _REAL_SOFTWARE, "not full"),),
    artifacts="cluster",
    newest=False,
)
SHARDS = {
    "etcd-3.4-3.5": Tier(
        "An etcd upgrade from 3.4 to 3.5",
        exclusive_labs=_labs("versions_etcd"),
        artifacts="cluster",
        newest=False,
    ),
    **_kubeadm_upgrade("1.24", "1.25"),
    **_kubeadm_upgrade("1.30", "1.31"),
    **_kubeadm_upgrade("1.31", "1.34"),
    **_kubeadm_upgrade("1.36", "1.37", artifacts="lab"),
    **_recent_versions(),
    **_kubeadm_rollback("1.30", "1.31"),
    **_kubeadm_rollback("1.33", "1.34"),
    "mixed-states": Tier(
        "pawl finishes two partial manual upgrades to 1.34, and rolls back an upgrade by kubeadm",
        exclusive_labs=_labs("mixed_states"),
        artifacts="cluster",
        newest=False,
    ),
    "differential": Tier(
        "The same upgrade with kubeadm and with pawl, then `kubeadm join` and `kubeadm upgrade`",
        exclusive_labs=_labs("kubeadm_differences"),
        artifacts="cluster",
        newest=False,
    ),
    "rescue": Tier(
        "Rollbacks that repair crashing API servers and controller managers, and a broken webhook",
        exclusive_labs=_labs("rescue"),
        artifacts="cluster",
        newest=False,
    ),
    "incidents": Tier(
        "Five incidents on a hand-edited kubeadm cluster, resolved with pawl's first advice",
        exclusive_labs=_labs("incidents", "restored_manifests"),
        artifacts="cluster",
        newest=False,
    ),
    "immutable": Tier(
        "A killed upgrade from 1.30 to 1.31 that replaces every machine, and its rollback, with "
        "the AWS cloud controller manager and without SSH",
        exclusive_labs=_labs("immutable"),
        covers=("machine templates",),
        artifacts="cluster",
        newest=False,
    ),
    "cloudformation": Tier(
        "`deploy/aws/trial` with an emulated AWS API: an upgrade from 1.33 to 1.34 and its "
        "rollback through CloudFormation change sets",
        exclusive_labs=_labs("cloudformation"),
        artifacts="cluster",
        newest=False,
    ),
    "vishwakarma": Tier(
        "An upgrade and a rollback of the vishwakarma modules",
        exclusive_labs=_labs("vishwakarma"),
        tester_input="PAWL_TEST_TERRAFORM",
        artifacts="cluster",
        newest=False,
    ),
    "tf-kube-aws": Tier(
        "A refusal of the tf_kube_aws module, and its upgrade and rollback after pawl's advice",
        exclusive_labs=_labs("tf_kube_aws"),
        tester_input="PAWL_TEST_TERRAFORM",
        artifacts="cluster",
        newest=False,
    ),
    "kops": Tier(
        "An upgrade from 1.33 to 1.34 and its rollback with the real `kops` command, but without "
        "nodeup and etcd-manager",
        exclusive_labs=_labs("kops_cluster"),
        covers=("kOps",),
        artifacts="cluster",
        newest=False,
    ),
    "kops-command": Tier(
        "The real `kops` command without machines: several worker groups, the cluster autoscaler "
        "and pending changes",
        suites=(Suite("kops-command", ("tests/slow/test_kops_command.py",)),),
        artifacts="",
    ),
    "bastion": Tier(
        "A kubeadm upgrade from 1.29 to 1.30 through a bastion, with a sudo password",
        exclusive_labs=_labs("bastion"),
        covers=("SSH through a bastion",),
        artifacts="cluster",
        newest=False,
    ),
    "gitops": Tier(
        "A merge that replaces every machine, and its `git revert`, with killed CI jobs",
        exclusive_labs=_labs("gitops_cluster"),
        artifacts="cluster",
        newest=False,
    ),
    "groups": Tier(
        "Faults and a rehearsal with machine groups, and the replacement of kubeadm workers",
        exclusive_labs=_labs("faults_immutable", "kubeadm_workers", "rehearsal_without_ssh"),
        artifacts="cluster",
        newest=False,
    ),
    "stacked-group": Tier(
        "A kubeadm control plane group with stacked etcd is upgraded and rolled back",
        exclusive_labs=_labs("stacked_group"),
        artifacts="cluster",
        newest=False,
    ),
    "node-faults": Tier(
        "A host firewall, and a new node that lacks a DaemonSet",
        exclusive_labs=_labs("node_faults"),
        artifacts="cluster",
        newest=False,
    ),
    "kubeadm": Tier(
        "`pawl init`, and a killed kubeadm upgrade with containerd and CRI-O",
        exclusive_labs=_labs("init+kubeadm_cluster"),
        covers=("CRI-O",),
        artifacts="runtimes",
    ),
    "docker": Tier(
        "A one-node kubeadm upgrade with Docker Engine and cri-dockerd",
        exclusive_labs=_labs("docker"),
        tester_input="PAWL_TEST_DOCKER",
        artifacts="cluster",
        newest=False,
        covers=("Docker Engine",),
    ),
    "argo": Tier(
        "The Argo Workflows template with a real controller, PostgreSQL and six simulated clusters",
        exclusive_labs=_labs("argo"),
        artifacts="cluster",
        newest=False,
    ),
    "ecosystem": Tier(
        "A kubeadm upgrade with flannel, Traefik, CloudNativePG, metrics-server and Argo CD",
        exclusive_labs=_labs("ecosystem"),
        artifacts="cluster",
        newest=False,
        covers=("flannel",),
    ),
    "runbook": Tier(
        "A kubeadm upgrade with prometheus-operator, Chaos Mesh, Redis clients and a "
        "maintenance window",
        exclusive_labs=_labs("runbook_upgrade"),
        artifacts="cluster",
        newest=False,
    ),
    "cilium": Tier(
        "Helm upgrades and a rollback of Cilium without kube-proxy, and a kubeadm upgrade",
        exclusive_labs=_labs("cilium"),
        tester_input="PAWL_TEST_CILIUM",
        artifacts="cluster",
        newest=False,
        covers=("Cilium without kube-proxy",),
    ),
    "calico": Tier(
        "A Helm upgrade of Calico's operator, and a kubeadm upgrade and its rollback with a "
        "default-deny policy",
        exclusive_labs=_labs("calico"),
        tester_input="PAWL_TEST_CALICO",
        artifacts="cluster",
        newest=False,
        covers=("Calico",),
    ),
    "kubespray": Tier(
        "An upgrade of a cluster that Kubespray installed, after which `cluster.yml` reverts "
        "nothing",
        exclusive_labs=_labs("kubespray_playbooks"),
        tester_input="PAWL_TEST_KUBESPRAY",
        covers=("Kubespray",),
        artifacts="cluster",
        newest=False,
    ),
    "vm": Tier(
        "The upgrade, reboot and rollback of a QEMU worker with cgroup v2",
        exclusive_labs=_labs("virtual_machine"),
        artifacts="cluster",
        newest=False,
        covers=("Debian VMs",),
    ),
    "fresh-host": Tier(
        "The lab on new Debian 12 and 13 hosts: `make demo` with KVM, or else a one-node cluster",
        parallel_labs=tuple(
            Suite(suite, (f"tests/lab/test_fresh_host.py::test_lab_runs_on_debian[{suite}]",))
            for suite in ("bookworm", "trixie")
        ),
        artifacts="",  # the test fetches only one release
        newest=False,
    ),
    "maintenance": Tier(
        "Hooks, reboots and containerd upgrades",
        exclusive_labs=_labs("node_maintenance"),
        artifacts="runtimes",
    ),
    "layouts": Tier(
        "The systemd and Kubespray layouts, virtual IPs, and the lab itself",
        parallel_labs=_labs("upgrade", "kubespray", "chaos+lab+virtual_ip+workloads"),
        covers=("keepalived",),
    ),
    "hand-written-units": Tier(
        "`pawl init`, a rollback, an upgrade and a restore with hand-written systemd units",
        exclusive_labs=_labs("hand_written_units"),
        covers=("systemd units",),
        artifacts="cluster",
        newest=False,
    ),
    "recovery": Tier(
        "etcd restores and downgrades, and takeover by another runner",
        exclusive_labs=_labs("two_runners"),
        parallel_labs=_labs("restore", "etcd_downgrade"),
    ),
    "static-pod-restore": Tier(
        "An etcd restore on one kubeadm node, killed in each phase",
        exclusive_labs=_labs("kubeadm_restore"),
        artifacts="cluster",
        newest=False,
    ),
    "watchdog": Tier(
        "A kubeadm node that recovers without pawl, also after a reboot",
        exclusive_labs=_labs("watchdog"),
        artifacts="cluster",
        newest=False,
    ),
    "monitoring": Tier(
        "Probes, pod moves and metric checks",
        exclusive_labs=_labs("probes", "pod_moves", "metric_checks"),
        parallel_labs=_labs("prometheus", "recorded_upgrade_metrics", "workload_rules"),
    ),
    "verification": Tier(
        "k6, Chaos Mesh, the prometheus-operator CRDs, and kubernetes-mixin alerts",
        suites=(Suite("verification", ("tests/slow/verification",)),),
        tester_input="PAWL_TEST_KUBE_PROMETHEUS",
        artifacts="cluster",
        newest=False,
    ),
    "compatibility": Tier(
        "Scans, findings and release data, compared with real API servers",
        parallel_labs=_labs(
            *("scan", "fix_against_api_servers", "findings", "flag_validation"),
            *("inventory_and_notify", "release_data_against_binaries"),
        ),
    ),
    "rehearsal": Tier(
        "Rehearsals of known incidents and of a kubeadm cluster",
        suites=(Suite("incidents", (_REHEARSAL_INCIDENTS,), "full"),),
        exclusive_labs=_labs("rehearsal"),
        artifacts="rehearsal",
    ),
    "rollback-readiness": Tier(
        "The rollback readiness checks and rehearsals, with the binaries of 1.30 to 1.34",
        suites=(Suite("readiness", ("tests/slow/test_rollback_readiness_binaries.py",)),),
        artifacts="rollback",
        newest=False,
    ),
    "adapters": Tier(
        "The conformance and security tests with the newest releases",
        suites=(Suite("conformance", _REAL_SOFTWARE),),
        artifacts="runtimes",
    ),
    "debian-testing": Tier(
        "The tests of the host scripts on Debian testing, with Rust coreutils, sudo-rs and bash "
        "as `sh`",
        suites=(Suite("host scripts", ("tests/slow/test_debian_testing.py",)),),
        artifacts="cluster",
        newest=False,
    ),
    "faults": Tier(
        "The fault suites with the newest releases",
        exclusive_labs=_labs("faults_control_plane"),
        parallel_labs=(*_labs("faults_operator"), *_ETCD_FAULTS),
    ),
    **_campaign((1, 2, 3)),
    **_campaign((4, 5, 6)),
    **_campaign((7, 8), "test_checker_detects_a_removed_quorum_check"),
    "builds": Tier(
        "Building etcd and regenerating the release data from source",
        suites=(
            Suite("etcd", ("tests/slow/test_artifact_build.py",)),
            Suite("release data", ("tests/slow/test_release_data_regeneration.py",)),
        ),
        artifacts="",
    ),
    "sweeps": Tier(
        "The simulated crashes, errors and rollbacks of which `make test-sim` runs a sample",
        suites=(Suite("sweeps", _PYTHON_ONLY, "full"),),
        artifacts="",
        newest=False,
    ),
    "simulator": Tier(
        "Simulations of the support matrix, of application churn, and of an error at every change",
        suites=(
            Suite("simulator", ("tests/slow/test_support_matrix.py", "tests/slow/test_churn.py")),
            Suite("errors", ("tests/slow/test_error_sweep.py",)),
            Suite("gate", ("tests/slow/test_gate_sweep.py",)),
        ),
        artifacts="",
    ),
}
TIERS = {"test": TEST, "sim": SIM, "cluster": CLUSTER, "conformance": CONFORMANCE, **SHARDS}

WEEKLY = ("sweeps", "simulator")
"""The shards that need only Python, which the scheduled workflow runs every week."""
REQUIRED = (
    *WEEKLY,
    f"kubeadm-{NEWEST_TESTED + -1}-{NEWEST_TESTED}",
    "rollback-1.33-1.34",
    "hand-written-units",
    "layouts",
    "gitops",  # the immutable layout, without the builds of the `immutable` shard
    "static-pod-restore",
    "watchdog",
    "campaign-1-3",  # an upgrade, and a rollback before and after finalization
)
"""The shards that must pass on the source of a release. Together, they cover each layout of the lab
and the fault campaign, and none needs the tester's input."""
ROTATED = tuple(n for n, tier in SHARDS.items() if not tier.tester_input and n not in WEEKLY)
ROTATION_WEEKS = 6
"""The number of weeks in which the scheduled workflow runs each shard of `ROTATED` once."""


def scheduled_shards(day: date) -> tuple[str, ...]:
    """Return the shards that the scheduled workflow runs in the week of `day`."""
    week = day.toordinal() // 7  # Calendar weeks restart each year, which would skip shards.
    return (*WEEKLY, *ROTATED[week % ROTATION_WEEKS :: ROTATION_WEEKS])


if __name__ == "__main__":
    argument = " ".join(sys.argv[1:])
    if argument == "--this-week":
        print(json.dumps(scheduled_shards(datetime.now(UTC).date())))
    elif argument not in SHARDS:
        shards = "".join(f"\n  {name:19}{tier.summary}" for name, tier in SHARDS.items())
        sys.exit(f"Run `make test-extended SHARD=NAME` with one of these shards:{shards}")
