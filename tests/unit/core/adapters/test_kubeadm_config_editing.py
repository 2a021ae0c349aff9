"""Editing the ClusterConfiguration of the kubeadm-config ConfigMap."""

import pytest
import yaml

from pawl.app.check.kubeadm_config import parse_config
from pawl.core.adapters.kube.kubeadm_config import parse_state, with_api_server_flags
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.cluster import KubeadmState
from pawl.core.model.facts.images import is_image_name

FLAGS = ("--shutdown-delay-duration=5s", "--shutdown-watch-termination-grace-period=2s")


def config(version: str, rest: str) -> str:
    return f"apiVersion: kubeadm.k8s.io/{version}\nkind: ClusterConfiguration\n{rest}\n"


@pytest.mark.parametrize(("version", "kind"), [("v1beta3", dict), ("v1beta4", list)])
@pytest.mark.parametrize("rest", ["", "apiServer: {}", "apiServer:", "apiServer: {extraArgs: ~}"])
def test_flags_are_added_in_the_format_of_the_api_version(
    version: str, kind: type, rest: str
) -> None:
    changed = with_api_server_flags(config(version, rest), FLAGS)
    assert isinstance(yaml.safe_load(changed)["apiServer"]["extraArgs"], kind)
    read = parse_config(changed)
    assert read
    assert read.extra_args["kube-apiserver"] == FLAGS
    assert with_api_server_flags(changed, FLAGS) == changed


@pytest.mark.parametrize(
    ("version", "arguments"),
    [
        ("v1beta3", '{v: "1e3", shutdown-delay-duration: 9s}'),
        ("v1beta4", '[{name: v, value: "1e3"}, {name: shutdown-delay-duration, value: 9s}]'),
    ],
)
def test_existing_values_keep_their_value_and_spelling(version: str, arguments: str) -> None:
    text = config(version, f"apiServer:\n  extraArgs: {arguments}")
    changed = with_api_server_flags(text, FLAGS)
    read = parse_config(changed)
    assert read
    assert read.extra_args["kube-apiserver"] == (
        "--v=1e3",
        "--shutdown-delay-duration=9s",
        FLAGS[1],
    )
    assert '"1e3"' in changed


@pytest.mark.parametrize("text", ["", "[", config("v1beta4", "apiServer: {extraArgs: {v: a}}")])
def test_invalid_configuration_is_not_rewritten(text: str) -> None:
    with pytest.raises(StepFailed, match="kubeadm-config"):
        with_api_server_flags(text, FLAGS)


@pytest.mark.parametrize("text", ["--help:1", 'a"b:1', "a;b:1", "pause", "a,b:1"])
def test_unsafe_image_names_from_a_host_are_rejected(text: str) -> None:
    assert is_image_name("mirror.example:5000/coredns/coredns:v1.14.6")
    assert not is_image_name(text)


def test_flags_are_added_to_the_map_of_v1beta2() -> None:
    text = with_api_server_flags("apiVersion: kubeadm.k8s.io/v1beta2\n", ["--v=2"])
    assert yaml.safe_load(text)["apiServer"] == {"extraArgs": {"v": "2"}}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", KubeadmState(exists=False)),
        ("{", KubeadmState()),
        ("kubernetesVersion: stable-1", KubeadmState()),
        ("kubernetesVersion: v1.34.3\ndns: {}\nproxy: {}", KubeadmState(version="1.34.3")),
        ("dns: {imageTag: v1.11.1, disabled: false}", KubeadmState(coredns="1.11.1")),
        ("dns: {imageTag: latest}", KubeadmState(coredns="")),
        ("proxy: {disabled: true}", KubeadmState(disabled_add_ons=("kube-proxy",))),
    ],
)
def test_versions_are_read_from_the_configuration(text: str, expected: KubeadmState) -> None:
    assert parse_state(text) == expected
