"""The files that make a lab machine a kubeadm node, and the contents of the lab registry."""

import hashlib
import json
import tarfile
from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from lab import config
from lab.kubeadm import mirror, registry
from lab.kubeadm.releases import by_kubeadm, default_etcd, plan_options
from lab.machines.cloudinit import Files, Seed
from lab.pki import Pki
from lab.roles import render
from lab.spec import LabSpec
from lab.store import LabDir
from lab.workloads import is_rolled_out
from pawl.core.model.errors import Refused

PLAIN = LabSpec(
    name="k",
    index=3,
    token="0123456789abcdef",
    versions={"kubernetes": "1.36.0", "etcd": "3.5.33"},
    control_planes=2,
    workers=1,
)


def machine(name: str, at: Path, cri_o: int = 0, lab: LabSpec = PLAIN) -> Files:
    lab = by_kubeadm(replace(lab, cri_o=cri_o))
    machines = tuple(lab.initial_machines())
    (own,) = (m for m in machines if m.name == name)
    return render(Seed(lab=lab, machine=own, machines=machines, pki=Pki(at / "pki"), ssh=at))


def test_kubeadm_lab_has_control_planes_workers_a_load_balancer_and_a_mirror() -> None:
    expected = by_kubeadm(PLAIN).initial_machines()
    assert [m.name for m in expected] == ["mirror", "cp-1", "cp-2", "lb", "worker-1"]
    assert [m.name for m in expected if m.has_kubelet] == ["cp-1", "cp-2", "worker-1"]
    assert {m.name: m.components.get("kubelet") for m in expected} == {
        **dict.fromkeys(("mirror", "lb")),
        **dict.fromkeys(("cp-1", "cp-2", "worker-1"), "1.36.0"),
    }
    assert expected[1].components["etcd"] == "3.5.33"


def at_release(kubernetes: str) -> LabSpec:
    return replace(PLAIN, versions={"kubernetes": kubernetes, "etcd": default_etcd(kubernetes)})


@pytest.mark.parametrize(
    ("start", "to", "kubernetes", "etcd"),
    [
        ("1.24.3", (), ["1.24.3", "1.25.3"], ["3.5.33"]),
        ("1.31.4", ("1.31.9",), ["1.31.4", "1.31.9"], ["3.5.33"]),
        (
            "1.31.4",
            ("1.34", "1.32.1"),
            ["1.31.4", "1.32.1", "1.33.4", "1.34.3"],
            ["3.5.33", "3.6.14"],
        ),
        ("1.99.0", (), ["1.99.0"], ["3.7.0"]),
    ],
)
def test_mirror_serves_only_the_releases_on_the_upgrade_path(
    start: str, to: tuple[str, ...], kubernetes: list[str], etcd: list[str]
) -> None:
    artifacts = mirror.required_artifacts(by_kubeadm(at_release(start), to=to))
    assert [version for name, version in artifacts if name == "kubeadm"] == kubernetes
    assert [version for name, version in artifacts if name == "etcd"] == etcd


def test_plan_options_name_the_releases_on_the_mirror() -> None:
    assert plan_options(by_kubeadm(at_release("1.32.3"), to=("1.34",))) == [
        *("--to=1.34.3", "--release=1.33=1.33.4"),
        *("--release=3.5=3.5.33", "--release=3.6=3.6.14"),
    ]


def test_unknown_minor_version_is_rejected_as_target() -> None:
    with pytest.raises(Refused, match="exact version"):
        by_kubeadm(PLAIN, to=("1.99",))


@pytest.mark.parametrize(
    ("release", "api", "shape", "has_watch_flag"),
    [
        ("1.26.0", "v1beta3", dict, False),
        ("1.30.3", "v1beta3", dict, True),
        ("1.31.4", "v1beta4", list, True),
    ],
)
def test_kubeadm_configuration_matches_the_release(
    release: str, api: str, shape: type, has_watch_flag: bool, tmp_path: Path
) -> None:
    text = machine("cp-1", tmp_path, lab=at_release(release))[
        "/etc/kubernetes/kubeadm.yaml"
    ].content
    _, cluster, *_ = yaml.safe_load_all(text)
    assert cluster["apiVersion"] == f"kubeadm.k8s.io/{api}"
    assert isinstance(cluster["apiServer"]["extraArgs"], shape)
    assert (b"watch-termination" in text) == has_watch_flag
    assert cluster["etcd"]["local"]["imageTag"] == "3.5.33-0"


def test_image_of_a_dynamically_linked_binary_contains_the_loader(tmp_path: Path) -> None:
    registry.publish(tmp_path, "true:v1", {"/true": Path("/bin/true")})
    layer = max((tmp_path / "blobs").iterdir(), key=lambda blob: blob.stat().st_size)
    with tarfile.open(layer) as archive:
        names = [Path(name).name for name in archive.getnames()]
    assert any(name.startswith("ld-") for name in names)
    assert "libc.so.6" in names


def test_first_control_plane_inits_and_the_next_waits_for_it(tmp_path: Path) -> None:
    first, second = machine("cp-1", tmp_path), machine("cp-2", tmp_path)
    unit = "/etc/systemd/system/kubeadm.service"
    assert b"kubeadm init" in first[unit].content
    assert b"kubeadm join" in second[unit].content
    assert b"/dev/tcp/198.18.3.51/6443" in second[unit].content
    assert first["/etc/kubernetes/pki/ca.key"] == second["/etc/kubernetes/pki/ca.key"]
    kinds = [d["kind"] for d in yaml.safe_load_all(first["/etc/kubernetes/kubeadm.yaml"].content)]
    assert kinds[:2] == ["InitConfiguration", "ClusterConfiguration"]


def test_last_control_plane_nodes_use_cri_o_when_requested(tmp_path: Path) -> None:
    for name, runtime in (("cp-1", "containerd"), ("cp-2", "crio"), ("worker-1", "containerd")):
        files = machine(name, tmp_path, cri_o=1)
        assert f"/etc/systemd/system/multi-user.target.wants/{runtime}.service" in files
        node_config, *_ = yaml.safe_load_all(files["/etc/kubernetes/kubeadm.yaml"].content)
        socket = node_config["nodeRegistration"]["criSocket"]
        assert socket == f"unix:///run/{runtime}/{runtime}.sock"
        assert socket.encode() in files["/etc/crictl.yaml"].content


def test_daemonset_is_rolled_out_when_each_node_has_its_pod() -> None:
    seen = [
        is_rolled_out({"status": {"desiredNumberScheduled": 5, "numberReady": ready}})
        for ready in (4, 5)
    ]
    assert seen == [False, True]


def test_pawl_finds_the_packages_on_the_mirror(tmp_path: Path) -> None:
    lab = by_kubeadm(PLAIN)
    made = config.build(lab, LabDir(tmp_path, "k"), lab.initial_machines())
    assert made.artifacts.packages == "http://198.18.3.12/core:/stable:/v{minor}/deb"
    assert made.layout.kind == "kubeadm"


def test_worker_gets_no_key_of_the_cluster(tmp_path: Path) -> None:
    files = machine("worker-1", tmp_path)
    assert [path for path in files if path.startswith("/etc/kubernetes/pki")] == []
    assert b"controlPlane" not in files["/etc/kubernetes/kubeadm.yaml"].content


def test_image_is_found_by_tag_and_each_blob_by_digest(tmp_path: Path) -> None:
    (binary := tmp_path / "program").write_bytes(b"#!")
    registry.publish(tmp_path, "coredns/coredns:v1", {"/coredns": binary})

    def blob(digest: str) -> bytes:
        content = (tmp_path / "blobs" / digest).read_bytes()
        assert digest == f"sha256:{hashlib.sha256(content).hexdigest()}"
        return content

    manifest = json.loads(blob((tmp_path / "tags/coredns/coredns/v1").read_text()))
    (layer,) = manifest["layers"]
    assert len(blob(layer["digest"])) == layer["size"]
    configuration = json.loads(blob(manifest["config"]["digest"]))
    assert configuration["config"]["Entrypoint"] == ["/coredns"]
    assert configuration["rootfs"]["diff_ids"] == [layer["digest"]]


@pytest.mark.parametrize("name", ["cp-1", "cp-2", "worker-1"])
@pytest.mark.parametrize("vm", ["cp-1", "worker-1"])
def test_only_a_virtual_machine_uses_the_systemd_cgroup_driver(
    tmp_path: Path, name: str, vm: str
) -> None:
    files = machine(name, tmp_path, lab=replace(PLAIN, vms=(vm,)))
    kubeadm = next(yaml.safe_load_all(files["/etc/kubernetes/kubeadm.yaml"].content))
    patch = files.get(f"{kubeadm.get('patches', {}).get('directory')}/kubeletconfiguration.yaml")
    kubelet = patch is not None and yaml.safe_load(patch.content)["cgroupDriver"] == "systemd"
    containerd = b"SystemdCgroup = true" in files["/etc/containerd/config.toml"].content
    assert kubelet == containerd == (name == vm)


def test_machine_inherits_neither_disks_nor_passwords_from_the_host(tmp_path: Path) -> None:
    files = machine("cp-1", tmp_path)
    assert files["/etc/fstab"].content == files["/etc/crypttab"].content == b""
    assert {line.split(b":")[1] for line in files["/etc/shadow"].content.split()} == {b"*"}


def test_cluster_boots_without_its_target_etcd() -> None:
    assert mirror.late_artifacts(by_kubeadm(at_release("1.33.4"))) == [("etcd", "3.6.14")]
