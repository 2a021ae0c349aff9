"""kubeadm's migrations of the kubelet's files, and their rollback."""

import re
from importlib import resources
from pathlib import Path

import pytest
import yaml

from pawl.core.adapters.kube.kubeadm_config import for_rollback
from pawl.core.adapters.kubeadm import kubelet_files
from pawl.core.model.facts.kubeadm_flags import (
    FILE,
    INSTANCE_CONFIG,
    KUBECONFIG,
    cri_socket,
    with_cri_socket,
    without_removed_flags,
)
from pawl.core.model.settings.layout import KUBELET_CONFIG

GUARD = Path(str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh")))


def test_guard_contains_no_kubernetes_version() -> None:
    code = [line.partition("# ")[0] for line in GUARD.read_text().splitlines()]
    assert [line for line in code if re.search(r"\b1\.[0-9\[]", line)] == []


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


INSTANCE = 'containerRuntimeEndpoint: "unix:///run/crio.sock"\n'
FLAGS = f'KUBELET_KUBEADM_ARGS="{ENDPOINT}"\n'


def upgraded(config: str | None, instance: str | None = None) -> dict[str, str | None]:
    live = {INSTANCE_CONFIG: instance, KUBELET_CONFIG: config, FILE: FLAGS}
    return kubelet_files.upgraded(live, {"instance-config.yaml": INSTANCE}, "1.34.3")


@pytest.mark.parametrize(
    "config", ["maxPods: 1\nmaxPods: 9\n", "{maxPods: 9}", "maxPods: 9\n...\n"]
)
def test_moving_the_cri_socket_keeps_the_settings_of_an_unusual_file(config: str) -> None:
    files = upgraded(config)
    assert yaml.safe_load(files[KUBELET_CONFIG]) == yaml.safe_load(INSTANCE) | {"maxPods": 9}
    assert (files[INSTANCE_CONFIG], files[FILE]) == (INSTANCE, 'KUBELET_KUBEADM_ARGS=""\n')


@pytest.mark.parametrize(
    ("config", "instance"),
    [("[", None), (None, None), ("maxPods: 9\n", "containerRuntimeEndpoint: /other.sock\n")],
)
def test_socket_flag_stays_if_it_cannot_move_safely(
    config: str | None, instance: str | None
) -> None:
    expected = {INSTANCE_CONFIG: instance or INSTANCE, KUBELET_CONFIG: config, FILE: FLAGS}
    assert upgraded(config, instance) == expected


@pytest.mark.parametrize("form", ["  server: {}\n", "  server: '{}'\r\n", '{{"server":"{}"}}'])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("https://api:6443", "https://10.0.0.1:6443"),
        ("https://api:64430", "https://api:64430"),
        ("https://api:6443/proxy", "https://api:6443/proxy"),
    ],
)
def test_only_the_control_plane_endpoint_is_replaced(form: str, before: str, after: str) -> None:
    rendered = {
        "admin.conf": "    server: https://api:6443\n",
        "kubelet.conf": "    server: https://10.0.0.1:6443\n",
    }
    live = dict.fromkeys(kubelet_files.PATHS) | {KUBECONFIG: form.format(before)}
    assert kubelet_files.upgraded(live, rendered, "1.33.4")[KUBECONFIG] == form.format(after)


@pytest.mark.parametrize(
    ("endpoint", "expected"),
    [
        ("'[fd00::1]:8443'", {"advertiseAddress": "fd00::1", "bindPort": 8443}),
        ("10.0.0.1:x", None),
    ],
)
def test_local_endpoint_is_read_from_the_manifest(endpoint: str, expected: object) -> None:
    key = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint"
    manifest = f"metadata:\n  annotations:\n    {key}: {endpoint}\n"
    assert kubelet_files.local_endpoint(manifest) == expected
    assert kubelet_files.local_endpoint("metadata: {}") is None
