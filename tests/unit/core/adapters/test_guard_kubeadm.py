"""The guard's kubeadm verb, and the commands and files that pawl passes to it."""

import base64
import hashlib
import os
import re
import subprocess
from importlib import resources
from pathlib import Path

import pytest
import yaml

from pawl.core.adapters.kube.kubeadm_config import for_rollback
from pawl.core.adapters.kubeadm import commands, kubelet_files
from pawl.core.model.facts.kubeadm_flags import cri_socket, with_cri_socket, without_removed_flags
from pawl.core.ports.hosts import KubeadmPart

GUARD = Path(str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh")))
KUBEADM = """\
#!/bin/sh
echo "arguments: $* ${HTTPS_PROXY-}"
stat -c %a .
cat ./*
"""
CHECKSUMS = f"{hashlib.sha256(KUBEADM.encode()).hexdigest()}  kubeadm\n"
FILE = "a+json.yaml " + base64.b64encode(b"one\n\ntwo\n").decode() + "\n"


def run_guard(directory: Path, stdin: str) -> subprocess.CompletedProcess[str]:
    (directory / "kubeadm").write_text(KUBEADM)
    (directory / "kubeadm").chmod(0o755)
    verb = ["kubeadm", str(directory), "upgrade", "node"]
    return subprocess.run(
        ["sh", GUARD, f"{directory}/var/epoch", "5", "5", "", *verb],
        env={"PATH": os.environ["PATH"], "HTTPS_PROXY": "http://proxy:3128"},
        input=stdin,
        capture_output=True,
        text=True,
        check=False,
    )


def test_kubeadm_runs_in_a_private_directory_with_its_files_and_no_proxy(tmp_path: Path) -> None:
    done = run_guard(tmp_path, f"{FILE}\n{CHECKSUMS}")
    assert (done.returncode, done.stdout) == (0, "arguments: upgrade node \n700\none\n\ntwo\n")
    assert not (tmp_path / "var/epoch.kubeadm").exists()


@pytest.mark.parametrize("stdin", [FILE[:-5], f"{FILE}\n", f"{FILE}\n0{CHECKSUMS}"])
def test_kubeadm_does_not_run_with_truncated_input_or_another_checksum(
    tmp_path: Path, stdin: str
) -> None:
    assert run_guard(tmp_path, stdin).returncode == 74
    assert not (tmp_path / "var/epoch.kubeadm.log").exists()


def test_guard_contains_no_kubernetes_version() -> None:
    code = [line.partition("# ")[0] for line in GUARD.read_text().splitlines()]
    assert [line for line in code if re.search(r"\b1\.[0-9\[]", line)] == []


@pytest.mark.parametrize(
    ("part", "version", "expected"),
    [
        ("apply", "1.24.17", ["init phase upload-config all --config=kubeadm.conf"]),
        ("node", "1.24.17", []),
        ("node", "1.31.4", ["upgrade node --skip-phases=preflight,control-plane --patches=."]),
        (
            "node",
            "1.32.0",
            ["upgrade node --skip-phases=preflight,control-plane,addon --patches=."],
        ),
    ],
)
def test_commands_use_only_the_phases_and_patches_of_that_kubeadm(
    part: KubeadmPart, version: str, expected: list[str]
) -> None:
    assert [" ".join(words) for words in commands.arguments(part, version)] == expected


@pytest.mark.parametrize(
    "config",
    [
        "---\nkind: KubeletConfiguration\n\nmaxPods: 250\n",
        '{"kind": "KubeletConfiguration",\n"maxPods": 250}',
    ],
)
def test_kubelet_patch_keeps_the_configuration_of_the_node(config: str) -> None:
    (patch,) = yaml.safe_load(commands.kubelet_patch(config)["kubeletconfiguration+json.yaml"])
    assert (patch["op"], patch["path"]) == ("replace", "")
    assert patch["value"] == {"kind": "KubeletConfiguration", "maxPods": 250}


PAUSE = "--pod-infra-container-image=x/pause:3.10"
ENDPOINT = "--container-runtime-endpoint=unix:///run/crio.sock"


@pytest.mark.parametrize(
    ("version", "before", "after"),
    [
        ("1.25.3", f"--container-runtime=remote {PAUSE}", f"--container-runtime=remote {PAUSE}"),
        ("1.28.0", f"{ENDPOINT} --container-runtime=remote {PAUSE}", f"{ENDPOINT} {PAUSE}"),
        ("1.28.0", f"--a --container-runtime remote {ENDPOINT}", f"--a {ENDPOINT}"),
        ("1.28.0", r"--a --container-runtime=\"remote\"", "--a"),
        ("1.34.3", f"--a=b {PAUSE} --c", f"--a=b {PAUSE} --c"),
        ("1.35.2", f"--a=b {PAUSE} --c", "--a=b --c"),
        ("1.36.0", f"--a=b {PAUSE}", "--a=b"),
    ],
)
def test_flags_that_later_kubelets_reject_are_removed(
    version: str, before: str, after: str
) -> None:
    line = 'KUBELET_KUBEADM_ARGS="{}"\n'.format
    assert without_removed_flags(line(before), version) == line(after)


def test_rollback_converts_the_configuration_only_for_a_kubeadm_without_v1beta4() -> None:
    arguments = [{"name": "v", "value": "2"}, {"name": "proxy", "value": "true"}]
    stored = {
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kubernetesVersion": "v1.32.0",
        "encryptionAlgorithm": "RSA-2048",
        "apiServer": {"certSANs": ["api"], "extraArgs": arguments, "extraEnvs": []},
        "etcd": {"local": {"extraArgs": arguments}},
    }
    text, converted = yaml.safe_dump(stored), {"v": "2", "proxy": "true"}
    assert yaml.safe_load(for_rollback(text, "1.31.4")) == stored | {"kubernetesVersion": "v1.31.4"}
    assert yaml.safe_load(for_rollback(text, "1.30.3")) == {
        "apiVersion": "kubeadm.k8s.io/v1beta3",
        "kubernetesVersion": "v1.30.3",
        "apiServer": {"certSANs": ["api"], "extraArgs": converted},
        "etcd": {"local": {"extraArgs": converted}},
    }


def test_rollback_restores_the_cri_socket_flag_once() -> None:
    socket = cri_socket('containerRuntimeEndpoint: "unix:///run/crio.sock"\n')
    restored = 'KUBELET_KUBEADM_ARGS="--container-runtime-endpoint=unix:///run/crio.sock --v=2"\n'
    assert with_cri_socket('KUBELET_KUBEADM_ARGS="--v=2"\n', socket) == restored
    assert with_cri_socket(restored, socket) == restored
    assert cri_socket("containerRuntimeEndpoint: /run/x --anonymous-auth\n") == ""


@pytest.mark.parametrize(
    "config", ["maxPods: 1\nmaxPods: 9\n", "{maxPods: 9}", "maxPods: 9\n...\n", "["]
)
def test_moving_the_cri_socket_keeps_the_settings_of_an_unusual_file(config: str) -> None:
    flags = 'KUBELET_KUBEADM_ARGS="--container-runtime-endpoint=/a.sock"\n'
    written = "containerRuntimeEndpoint: /a.sock\nmaxPods: 9\n"
    before = dict(zip(kubelet_files.PATHS, (config, flags), strict=True))
    after = dict(zip(kubelet_files.PATHS, (written, 'KUBELET_KUBEADM_ARGS=""\n'), strict=True))
    new_config, new_flags = kubelet_files.expected_files(before, after).values()
    assert yaml.safe_load(new_config.text) == yaml.safe_load(written)
    assert (new_config.diff, new_flags) == ((), ('KUBELET_KUBEADM_ARGS=""\n', ()))
