"""Plans for Kubespray clusters: the choice of releases, the inventory, and local proxies."""

from functools import partial
from pathlib import Path
from typing import Any

import anyio
import pytest
import yaml
from msgspec.structs import replace

from lab.kubeadm.kubespray import BINARIES
from pawl.app.planning.goal import Goal
from pawl.core.adapters.config.kubespray import find_checkout
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.config import KubesprayConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.load_balancer import LoadBalancerConfig
from pawl.core.model.version import Version
from pawl.core.model.waivers import Waiver
from pawl.core.planning import overview
from pawl.core.planning.draft import Draft
from pawl.core.planning.kubespray import with_inventory
from support.cluster_states import cluster, config
from support.computed_plans import computed_plan

STATE = replace(cluster(kubernetes="1.33.4", workers=1), balancer=())
_FLAGS = (*STATE.installed("cp-1", "kube-apiserver").flags, "--shutdown-delay-duration=5s")
STATE = edits.installed(STATE, "cp-1", "kube-apiserver", flags=_FLAGS)
NEWEST = {v.minor_line: v for v in map(Version.parse, ("1.34.9", "3.6.18"))}
MINORS, UNLISTED = Goal(kubernetes="1.34", etcd="3.6"), Goal(kubernetes="1.34.9", etcd="3.6.14")


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def checkout(root: Path, v: str = "") -> KubesprayConfig:
    """Write a checkout in the format of Kubespray 2.31, or of 2.27 if `v` is "v"."""
    role = "kubespray-defaults/defaults" if v else "kubespray_defaults/vars"
    tables = {
        "kubelet_checksums": {"amd64": {f"{v}1.34.8": 0, f"{v}1.34.7": "a", f"{v}1.33.4": "b"}},
        "etcd_binary_checksums": {"amd64": {f"{v}3.6.13": "c", f"{v}3.5.33": "d"}},
    }
    write(root / f"roles/{role}/main/checksums.yml", yaml.safe_dump(tables))
    hosts = "[etcd]\netcd-[1:3]\n[kube_control_plane]\ncp-[1:3]\n[kube_node]\nworker-1\n"
    write(root / "inventory/hosts.ini", hosts)
    return KubesprayConfig(inventory=str(root / "inventory/hosts.ini"), directory=str(root))


def plan(goal: Goal, state: ClusterState = STATE, **sections: Any) -> Plan:
    settings = replace(config(state), **sections)
    return anyio.run(partial(computed_plan, goal, settings, state, newest_releases=NEWEST))


def lines(made: Plan) -> str:
    return "\n".join(made.kubespray_inventory or ())


def warning(made: Plan, code: str = "PAWL-U020") -> str:
    return " ".join(f.sentence() for f in made.findings if f.code == code)


@pytest.mark.parametrize("v", ["", "v"])
def test_minor_versions_resolve_to_releases_that_the_checkout_lists(tmp_path: Path, v: str) -> None:
    made = plan(MINORS, kubespray=checkout(tmp_path, v))
    assert f"kube_version: {v}1.34.7\netcd_version: {v}3.6.13" in lines(made)
    assert "checksum" not in lines(made)
    assert not warning(made)
    assert not warning(made, "PAWL-U021")


@pytest.mark.parametrize(("v", "algorithm"), [("", "sha256:"), ("v", "")])
def test_unlisted_releases_get_a_checksum_or_a_warning(
    tmp_path: Path, v: str, algorithm: str
) -> None:
    made = plan(UNLISTED, kubespray=checkout(tmp_path, v))
    official = "ffe840ff9295808e88cce2794a18a5ac87f12a5203c8314d0bf6aa119b41bac5"
    assert yaml.safe_load(lines(made))["etcd_binary_checksum"] == algorithm + official
    assert "`--to 1.34.7`" in warning(made, "PAWL-U021")


def announced(made: Plan) -> list[tuple[str, str, str]]:
    """Return the step, the file name and the variable of each line that is added."""
    return [
        (change.step, Path(change.subject).name, line.split()[1].removesuffix(":"))
        for change in made.changes or ()
        for line in change.diff
        if line.startswith("+")
    ]


def test_plan_announces_each_change_once_and_writes_nothing(tmp_path: Path) -> None:
    settings, variables = checkout(tmp_path), tmp_path / "inventory/group_vars"
    text = "kube_version: 1.33.4\nkube_kubeadm_apiserver_extra_args: {token: hunter2}\n"
    write(variables / "k8s_cluster.yml", text)
    made = plan(UNLISTED, kubespray=settings)
    assert announced(made) == [
        ("inventory/etcd/3.6.14", "pawl.yml", "etcd_binary_checksum"),
        ("inventory/etcd/3.6.14", "pawl.yml", "etcd_version"),
        ("inventory/update", "k8s_cluster.yml", "kube_kubeadm_apiserver_extra_args"),
        ("inventory/update", "k8s_cluster.yml", "shutdown-delay-duration"),
        ("inventory/update", "k8s_cluster.yml", "kube_version"),
    ]
    assert "hunter2" not in repr(made)
    assert [file.read_text() for file in variables.rglob("*")] == [text]


def test_stale_checksum_changes_with_the_etcd_version(tmp_path: Path) -> None:
    settings = checkout(tmp_path)
    text = "etcd_version: 3.5.33\netcd_binary_checksum: sha256:0\n"
    write(tmp_path / "inventory/group_vars/all.yml", text)
    assert ("inventory/etcd/3.6.13", "all.yml", "etcd_binary_checksum") in announced(
        plan(MINORS, kubespray=settings)
    )


def test_definition_that_cannot_be_edited_blocks_only_an_etcd_minor_upgrade(tmp_path: Path) -> None:
    settings = checkout(tmp_path)
    write(tmp_path / "inventory/group_vars/etcd.yml", "etcd_version: [3.5.33]\n")
    with pytest.raises(Refused, match=r"PAWL-U020 .* etcd_version in .*etcd\.yml"):
        plan(MINORS, kubespray=settings)
    made = plan(Goal(kubernetes="1.34"), kubespray=settings)
    assert "cannot set etcd_version" in warning(made)
    assert "  etcd_version: 3.5.33" in overview.text(made)


def test_inventory_of_another_cluster_gets_no_change_but_the_lines_are_printed(
    tmp_path: Path,
) -> None:
    settings = checkout(tmp_path)
    write(Path(settings.inventory), "[etcd]\nprod-1\n[all:vars]\nkube_version=1.34.7\n")
    with pytest.raises(Refused, match=r"PAWL-U020 .* another cluster.* prod-1"):
        plan(MINORS, kubespray=settings)
    made = plan(Goal(kubernetes="1.34"), kubespray=settings)
    assert not announced(made)
    assert "  kube_version: 1.34.7" in overview.text(made)
    assert not any("Writes" in step.why for step in made.steps if "inventory" in step.id)


def test_unchanged_etcd_is_pinned_because_kubespray_derives_its_version(tmp_path: Path) -> None:
    made = plan(Goal(kubernetes="1.34"), kubespray=checkout(tmp_path))
    assert yaml.safe_load(lines(made))["etcd_version"] == "3.5.33"


def test_etcd_minor_upgrade_without_an_inventory_needs_a_waiver() -> None:
    goal, layout = Goal(etcd="3.6"), LayoutConfig(kind="kubeadm", binaries=BINARIES)
    with pytest.raises(Refused, match=r"PAWL-U020 .*Set kubespray.inventory"):
        plan(goal, layout=layout)
    waiver = Waiver(
        code="PAWL-U020",
        subject="Kubespray inventory",
        owner="ops",
        reason="AWX",
        expires="2099-01-01",
    )
    settings = replace(config(STATE), layout=layout)
    made = anyio.run(
        partial(computed_plan, goal, settings, STATE, newest_releases=NEWEST, accepted=[waiver])
    )
    assert yaml.safe_load(lines(made))["etcd_binary_checksum"].startswith("sha256:")
    assert not warning(plan(goal))


@pytest.mark.parametrize(
    ("file", "warns"),
    [("/etc/kubernetes/kubelet-config.yaml", True), ("/var/lib/kubelet/config.yaml", False)],
)
def test_kubelet_configuration_identifies_the_installer(file: str, warns: bool) -> None:
    state = edits.installed(STATE, "worker-1", "kubelet", flags=(f"--config={file}",))
    made = plan(Goal(etcd="3.5.37"), state, layout=LayoutConfig(kind="kubeadm", binaries=BINARIES))
    assert bool(warning(made)) is warns


@pytest.mark.parametrize(("tag", "printed"), [("3.10", "3.10"), ("{{lookup('pipe','id')}}", None)])
def test_pause_image_is_pinned_unless_its_tag_is_a_template(tag: str, printed: str | None) -> None:
    uses = (HostUse(host="cp-1", pause_tag=tag),)
    draft = Draft(state=STATE, target=Target(), config=config(STATE), releases={}, uses=uses)
    made = with_inventory(plan(MINORS), draft)
    assert yaml.safe_load(lines(made)).get("pod_infra_version") == printed


@pytest.mark.parametrize("setting", ["inventory", "directory"])
def test_wrong_path_names_its_setting(tmp_path: Path, setting: str) -> None:
    with pytest.raises(ConfigError, match=f"kubespray.{setting}"):
        plan(MINORS, kubespray=KubesprayConfig(**{setting: str(tmp_path / "missing")}))


def test_checkout_is_found_above_or_beside_the_inventory(tmp_path: Path) -> None:
    inside = Path(checkout(tmp_path / "kubespray").inventory)
    assert find_checkout(inside) == find_checkout(tmp_path / "prod/hosts") == tmp_path / "kubespray"


def test_plan_predicts_the_downtime_of_an_endpoint_that_is_one_api_server() -> None:
    first = config(STATE).with_role("control-plane")[0]
    api = replace(config(STATE).api, endpoint=f"https://{first.address}:6443")
    made = plan(MINORS, api=api, load_balancer=LoadBalancerConfig(kind="local"))
    text = overview.text(made)
    assert made.api_outages == 0
    assert "for clients of api.endpoint: 2 outages" in text
    assert "for some new API connections: 6 outages" in text
    assert "403 Forbidden" in text
    assert plan(MINORS, api=api).api_outages == 2
    assert plan(MINORS, api=replace(config(STATE).api, host=first.name)).api_outages == 2
    assert plan(MINORS).api_outages == 0


def test_plan_announces_the_requests_that_can_fail() -> None:
    hosts = tuple(replace(host, manifests={"nginx-proxy": ("a.yml",)}) for host in STATE.hosts)
    made = plan(MINORS, replace(STATE, hosts=hosts), load_balancer=LoadBalancerConfig(kind="local"))
    assert "persistent HTTP/1.1 connection can fail" in overview.text(made)
    assert any("local proxy fail" in s.disruption for s in made.steps if s.action.node)


def test_etcd_estimate_includes_the_election_timeout() -> None:
    flags = (*STATE.installed("etcd-1", "etcd").flags, "--election-timeout=5000")
    made = plan(Goal(etcd="3.6"), edits.installed(STATE, "etcd-1", "etcd", flags=flags))
    seconds = {
        s.action.host: s.seconds for s in made.steps if s.action.kind == "upgrade-etcd-member"
    }
    assert seconds["etcd-1"] == seconds["etcd-2"] + 8
