"""The input for validating a host's flags with a local binary: flags and files, but no secrets."""

import json
from pathlib import Path

import pytest

from pawl.core.adapters.hosts.flag_validator import (
    grouping_key,
    probe_input_for,
    stage_probe_input,
    without_removed_flags,
)
from pawl.core.adapters.hosts.flagcheck import strip_environment_errors
from pawl.core.formats.host_config.error_location import locate_error
from pawl.core.model.facts.host_config import Document, FlagUse, HostUse, Setting
from pawl.core.ports.inuse import HostConfigSnapshot

SERVER = (
    "--advertise-address=198.18.0.51",
    "--service-account-signing-key-file=/etc/kubernetes/pki/sa.key",
    "--audit-policy-file=/etc/kubernetes/audit.yaml",
    "--encryption-provider-config=/etc/kubernetes/encryption.yaml",
)


def host_snapshot(
    component: str, *flags: str, host: str = "cp-1", **files: bytes
) -> HostConfigSnapshot:
    use = HostUse(
        host=host,
        flags=tuple(
            FlagUse(component=component, flag=f, path="/x.env", line=n)
            for n, f in enumerate(flags, 1)
        ),
    )
    contents = {f"/etc/kubernetes/{n}.yaml": data for n, data in files.items()}
    return HostConfigSnapshot(use=use, contents=contents)


def test_files_are_private_and_the_signing_key_is_a_placeholder(tmp_path: Path) -> None:
    probe_input = probe_input_for(
        host_snapshot("kube-apiserver", *SERVER, audit=b"kind: Policy\n", encryption=b"s3cret"),
        "kube-apiserver",
    )
    assert set(probe_input.files) == {"/etc/kubernetes/audit.yaml"}
    flags = stage_probe_input(probe_input, tmp_path).flags
    assert tmp_path.stat().st_mode & 0o777 == 0o700
    files = [p for p in tmp_path.rglob("*") if p.is_file()]
    assert {p.name for p in files} == {"0001", "0002"}
    assert all(p.stat().st_mode & 0o777 == 0o600 for p in files)
    assert f"--service-account-signing-key-file={tmp_path}/0001" in flags
    assert f"--audit-policy-file={tmp_path}/0002" in flags
    assert f"--cert-dir={tmp_path}/made" in flags


@pytest.mark.parametrize(
    ("output", "left"),
    [
        ("open /etc/x: no such file or directory", ""),
        ("maxPods -4 is bad, open /etc/x: no such file or directory", "maxPods -4 is bad"),
        (
            "kubelet is configured to not run on a host using cgroup v1. cgroup v1 support is "
            "unsupported and will be removed in a future release",
            "",
        ),
        ("open /root/x: permission denied", ""),
        ("[authorizers[2].connectionInfo: stat /etc/x: no such file or directory]", ""),
        ("[jwt[0].url is bad, jwt[1].ca: stat /x: no such file or directory]", "jwt[0].url is bad"),
        ("unknown flag: --x", "unknown flag: --x"),
    ],
)
def test_errors_about_the_local_environment_are_ignored(output: str, left: str) -> None:
    assert strip_environment_errors(output) == left


def test_hosts_that_differ_only_in_name_and_address_are_grouped() -> None:
    def key(host: str, address: str, *more: str) -> str:
        flags = (f"--hostname-override={host}", f"--node-ip={address}", *more)
        return grouping_key(
            probe_input_for(host_snapshot("kubelet", *flags, host=host), "kubelet"), host, address
        )

    one = key("worker-1", "198.18.0.101")
    assert one == key("worker-2", "198.18.0.102")
    assert one != key("worker-2", "198.18.0.102", "--v=2")
    assert key("w", "198.18.0.1", "--x=198.18.0.11") == key("v", "198.18.0.2", "--x=198.18.0.11")
    for members in (
        "--etcd-servers=https://198.18.0.1:2379,https://198.18.0.2:2379",
        "--initial-cluster=w=https://198.18.0.1:2380,v=https://198.18.0.2:2380",
    ):
        assert key("w", "198.18.0.1", members) == key("v", "198.18.0.2", members)


@pytest.mark.parametrize(
    ("path", "version", "validated"),
    [
        ("/var/lib/kubelet/kubeadm-flags.env", "1.34.9", True),
        ("/var/lib/kubelet/kubeadm-flags.env", "1.35.0", False),
        ("/etc/default/kubelet", "1.35.0", True),
    ],
)
def test_flags_that_the_upgrade_removes_are_not_validated(
    path: str, version: str, validated: bool
) -> None:
    """Otherwise every 1.34 kubelet configured by kubeadm would block the plan."""
    flag = FlagUse(component="kubelet", flag="--pod-infra-container-image=pause:3.10", path=path)
    given = HostConfigSnapshot(use=HostUse(host="w", flags=(flag,)))
    assert (
        bool(probe_input_for(without_removed_flags(given, version), "kubelet").flags) is validated
    )


def test_config_directory_is_copied_but_other_files_are_not(tmp_path: Path) -> None:
    flags = ("--config=/etc/kubernetes/k.yaml", "--config-dir=/etc/kubernetes/drop")
    given = host_snapshot("kubelet", *flags, k=b"a: 1", **{"drop/10": b"b: 1", "other": b"c: 1"})
    probe_input = probe_input_for(given, "kubelet")
    assert set(probe_input.files) == {"/etc/kubernetes/k.yaml", "/etc/kubernetes/drop/10.yaml"}
    staged = stage_probe_input(probe_input, tmp_path)
    assert staged.flags == [f"--config={tmp_path}/0000", f"--config-dir={tmp_path}/0001"]
    assert [p.name for p in (tmp_path / "0001").iterdir()] == ["0000.conf"]
    output = staged.restore_host_paths(f"{tmp_path}/0001/0000.conf: bad")
    assert output == "/etc/kubernetes/drop/10.yaml: bad"


def test_scheduler_config_is_staged_without_its_kubeconfig(tmp_path: Path) -> None:
    given = host_snapshot(
        "kube-scheduler",
        "--config=/etc/kubernetes/s.yaml",
        s=b"kind: KubeSchedulerConfiguration\nclientConnection: {kubeconfig: /etc/x, qps: 5}\n",
    )
    stage_probe_input(probe_input_for(given, "kube-scheduler"), tmp_path)
    text = (tmp_path / "0000").read_text()
    assert "/etc/x" not in text
    assert "pawl-no-kubeconfig" in text
    assert json.loads(text)["clientConnection"]["qps"] == 5


USE = HostUse(
    host="w",
    flags=(
        FlagUse(component="kubelet", flag="--containerd=/x", path="/f", line=4),
        FlagUse(component="kubelet", flag="--feature-gates=A=true,Sidecar=true", path="/f", line=5),
        FlagUse(component="kubelet", flag="--runtime-config=a.b/v1beta1=true", path="/f", line=6),
    ),
    documents=(
        Document(
            component="kubelet",
            role="config",
            path="/c",
            settings=(
                Setting(key="featureGates.Other", value="true", line=8),
                Setting(key="parallelism", value="-4", line=9),
            ),
        ),
    ),
)


@pytest.mark.parametrize(
    ("error_message", "where"),
    [
        ("unknown flag: --containerd", "w:/f:4"),
        ("unrecognized feature gate: Sidecar", "w:/f:5"),
        ("unknown api groups a.b/v1beta1", "w:/f:6"),
        ("cannot set feature gate Other to true, feature is locked", "w:/c:8"),
        ("parallelism: Invalid value: -4", "w:/c:9"),
        ("something else altogether", ""),
    ],
)
def test_error_is_mapped_to_its_source_line(error_message: str, where: str) -> None:
    assert locate_error(USE, "kubelet", error_message) == where
