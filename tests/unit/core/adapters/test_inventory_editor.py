"""Setting variables in an Ansible inventory keeps everything else as it is."""

import itertools
from contextlib import suppress
from pathlib import Path

import pytest

from pawl.core.adapters.config import kubespray
from pawl.core.adapters.config.variable_text import NotEditable, with_value
from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.kubespray import API_SERVER_ARGS, Variables
from pawl.core.model.settings.config import KubesprayConfig
from support.cluster_states import cluster

STATE = cluster(workers=1)
HOSTS = "[etcd]\netcd-1\netcd-2\n[kube_control_plane]\ncp-1\n[kube_node]\nw\n"
WANTED: Variables = {
    "etcd_version": "3.6.14",
    "kube_version": "1.34.3",
    "pod_infra_version": "3.10",
    API_SERVER_ARGS: {"shutdown-delay-duration": "5s"},
}
PLACES = {
    "group_vars/all.yml": "---\n# é\netcd_version: 3.5.1  # pinned\nother: |\n  text",
    "group_vars/all.json": '{"other": 1}',
    "group_vars/all/etcd.yml": "# etcd_version: 3.4.0\r\nother: 1\r\n",
    "group_vars/etcd": 'etcd_version: "{{ other }}"\n',
    "group_vars/k8s_cluster/k8s.yaml": f"kube_version: v1\n{API_SERVER_ARGS}:\n    v: '2'\n",
    "host_vars/etcd-1.json": '{"etcd_version": "3.5.2"}',
    "hosts.ini": "[etcd]\netcd-2 etcd_version=3.5.3 ansible_password=hunter2\n",
}


@pytest.mark.parametrize("names", [(), *itertools.combinations(PLACES, 2), tuple(PLACES)])
def test_every_host_gets_the_values_wherever_they_were_defined(
    tmp_path: Path, names: tuple[str, ...]
) -> None:
    for name, text in ({"a.ini": HOSTS} | {name: PLACES[name] for name in names}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(text.encode())
    config = KubesprayConfig(inventory=str(tmp_path))
    editor = kubespray.InventoryFiles(config).editor(STATE)
    assert "hunter2" not in repr(editor.set(WANTED))
    editor.save()
    assert kubespray.read(config).outdated(WANTED) == []
    assert kubespray.InventoryFiles(config).editor(STATE).set(WANTED) == {}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("# é\r\nv:   1.2.3  # why\r\nw: 1\r\n", "# é\r\nv:   4.5.6  # why\r\nw: 1\r\n"),
        ("\ufeffv: '1.2.3'\n", '\ufeffv: "4.5.6"\n'),
        ("v:\nw: 1\n", "v: 4.5.6\nw: 1\n"),
        ("v: 1.2.3\nw: 1\t# why\n", "v: 4.5.6\nw: 1\t# why\n"),
        ('{\n\t"v": "1.2.3"\n}\n', '{\n\t"v": "4.5.6"\n}\n'),
        ("v: >-\n  {{ x }}\n\nw: 1\n", "v: 4.5.6\n\nw: 1\n"),
        ("v: &a 1.2.3\nw: *a\n", "v: &a 4.5.6\nw: *a\n"),
        ("w: &a 1.2.3\nv: *a\n", "w: &a 1.2.3\nv: 4.5.6\n"),
        ("all:\n  hosts:\n    a: {v: 1, w: 2}\n", "all:\n  hosts:\n    a: {v: 4.5.6, w: 2}\n"),
        ("[a]\nh vv=1 v=1.2.3 # v=1\n;v=1\n", "[a]\nh vv=1 v=4.5.6 # v=1\n;v=1\n"),
        ("[a:vars]\nv = {{ x }}\n", "[a:vars]\nv = 4.5.6\n"),
    ],
)
def test_only_the_value_changes(old: str, new: str) -> None:
    assert with_value(old, "v", "4.5.6", is_inventory=True) == new


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("v:\n  b: 1 # why\n", "v:\n  a: 5s\n  b: 1 # why\n"),
        ("v:\n  a: 1s\n", "v:\n  a: 5s\n"),
        ("v: {}\n", 'v: {"a": "5s"}\n'),
        ("v: {b: 1}\n", 'v: {"a": "5s", b: 1}\n'),
        ("v:\n", 'v: {"a": "5s"}\n'),
    ],
)
def test_mapping_keeps_its_other_entries(old: str, new: str) -> None:
    assert with_value(old, "v", {"a": "5s"}, is_inventory=False) == new


@pytest.mark.parametrize("text", ['v: "{{ x }}"', "w: &a {b: 1}\nv: *a", "[a:vars]\nv={}"])
def test_mapping_with_hidden_entries_is_not_replaced(text: str) -> None:
    with pytest.raises(NotEditable):
        with_value(text, "v", {"a": "5s"}, is_inventory=True)


def test_link_and_mode_are_kept_and_other_groups_are_untouched(tmp_path: Path) -> None:
    target, variables = tmp_path / "versions.yml", tmp_path / "group_vars"
    variables.mkdir()
    (tmp_path / "hosts").write_text(HOSTS)
    for file in (target, variables / "staging.yml"):
        file.write_text("etcd_version: 3.5.1\n")
    target.chmod(0o640)
    (variables / "all.yml").symlink_to(target)
    config = KubesprayConfig(inventory=str(tmp_path / "hosts"))
    kubespray.InventoryFiles(config).write(STATE, {"etcd_version": "3.6.14"})
    assert (target.read_text(), target.stat().st_mode & 0o777) == ("etcd_version: 3.6.14\n", 0o640)
    assert (variables / "staging.yml").read_text() == "etcd_version: 3.5.1\n"


def test_definition_that_no_edit_reaches_is_reported(tmp_path: Path) -> None:
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "hosts").write_text(HOSTS)
    file = tmp_path / "group_vars/all.yml"
    file.write_text("defaults: &defaults\n  etcd_version: 3.5.1\n<<: *defaults\n")
    editor = kubespray.InventoryFiles(KubesprayConfig(inventory=str(tmp_path / "hosts"))).editor(
        STATE
    )
    assert editor.set({"etcd_version": "3.6.14"}) == {}
    assert str(file) in editor.not_editable["etcd_version"]


def inventory(*hosts: str) -> str:
    return "".join(f"[{group}]\n" + "\n".join(hosts) + "\n" for group in ("etcd", "kube-master"))


OWN, OTHER = f"node1 ip={STATE.hosts[0].address}", "node2 ip=203.0.113.1"
OLD = "etcd_version: 3.5.1\n"


def edited_files(root: Path, layout: dict[str, str]) -> set[str]:
    """Create files and links ("-> TARGET"), and update the inventory a/hosts."""
    for name, text in ({"a/hosts": inventory(OWN)} | layout).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        if text.startswith("-> "):
            (root / name).symlink_to(root / text.removeprefix("-> "))
        else:
            (root / name).write_text(text)
    files = kubespray.InventoryFiles(KubesprayConfig(inventory=str(root / "a/hosts")))
    with suppress(ConfigError):
        files.write(STATE, {"etcd_version": "3.6.14"})
    real = (file for file in root.rglob("*") if file.is_file() and not file.is_symlink())
    return {str(file.relative_to(root)) for file in real if "3.6.14" in file.read_text()}


@pytest.mark.parametrize(
    "layout",
    [
        {"a/hosts": inventory(OTHER)},
        {"a/hosts": inventory(OWN, OTHER)},
        {"a/hosts": inventory("cp-1 ansible_host=203.0.113.1")},
        {"a/hosts": inventory("cp-1"), "a/host_vars/cp-1.yml": "ip: 203.0.113.1"},
        {"a/hosts": inventory("prod-cp-1")},
        {"a/hosts": "[kube_node]\nworker-1\n"},
        {"a/production.ini": inventory(OTHER)},
        {"a/production.ini": inventory(OTHER), "a/group_vars/etcd.yml": OLD},
        {"common.yml": OLD, "a/group_vars/all.yml": "-> common.yml"},
        {"b/group_vars/all/v.yml": OLD, "a/group_vars": "-> b/group_vars"},
        {"b/group_vars/all/v.yml": "", "a/group_vars/all": "-> b/group_vars/all"},
        {"a/group_vars/all/v.yml": OLD, "b/group_vars": "-> a/group_vars"},
        {"a/group_vars/all/v.yml": OLD, "b/group_vars/all/v.yml": "-> a/group_vars/all/v.yml"},
    ],
)
def test_file_that_another_cluster_may_read_is_not_edited(
    tmp_path: Path, layout: dict[str, str]
) -> None:
    assert edited_files(tmp_path, layout) == set()


@pytest.mark.parametrize(
    "layout",
    [
        {"a/hosts": inventory("cp-1")},
        {"a/hosts": inventory(f"{OWN} ansible_host=203.0.113.9")},
        {"a/hosts": inventory(OWN) + f"[kube_node]\n{OTHER}\n[bastion]\njump\n"},
        {"a/copy.ini": inventory(OWN), "a/hosts.bak": inventory(OTHER), "a/run": "#!/bin/sh"},
        {"b/hosts": inventory(OTHER), "b/group_vars/all.yml": OLD, "current": "-> a"},
        {"common.yml": "dns: 1", "a/group_vars/all/common.yml": "-> common.yml"},
        {"a/hosts": inventory(OWN) + "[nfs]\nserver\n", "a/group_vars/nfs.yml": OLD},
    ],
)
def test_own_inventory_is_edited(tmp_path: Path, layout: dict[str, str]) -> None:
    assert edited_files(tmp_path, layout) == {"a/group_vars/all/pawl.yml"}


def test_own_group_is_edited_in_a_directory_that_two_clusters_share(tmp_path: Path) -> None:
    layout = {
        "a/hosts": inventory(OWN) + "[staging]\nnode1\n",
        "a/production.ini": inventory(OTHER) + "[production]\nnode2\n",
        "a/group_vars/staging.yml": OLD,
        "a/group_vars/production.yml": OLD,
    }
    assert edited_files(tmp_path, layout) == {"a/group_vars/staging.yml"}
