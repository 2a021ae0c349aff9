"""Every reader and writer of Kubernetes YAML agrees with kubectl on each kind of scalar."""

import json

import pytest
import yaml

from pawl.cli import tabular
from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.adapters.kube import helm_manifests, kubeadm_config
from pawl.core.adapters.kube.survey import control_plane_endpoint
from pawl.core.adapters.packs.chaos_mesh import load_manifest
from pawl.core.documents.values import first_mapping
from pawl.core.documents.writing import dump
from pawl.core.kubeconfig.files import extract_context, read_document

SCALARS = {
    "y": True, "Y": True, "yes": True, "On": True, "true": True, "n": False, "NO": False,
    "off": False, "yEs": "yEs", "30": 30, "+30": 30, "030": 24, "08": 8, "0o17": 15, "0O17": 15,
    "0x1e": 30, "0X1E": 30, "0b11": 3, "1_0": 10, "1e3": 1000, "1e+05": 100000, "12e4": 120000,
    "1.0": 1, "1.10": 1.1, "5e-1": 0.5, "-.5": -0.5, "12:30": "12:30", "1:2:3.4": "1:2:3.4",
    "2026-02-20": "2026-02-20", "2026-13-45": "2026-13-45", "=": "=", "1.2.3": "1.2.3",
    "1e999": "1e999", "100m": "100m",
}  # fmt: skip
"""The result of `kubectl label --local -o json` (1.32) for each unquoted scalar."""
POD = """\
spec:
  terminationGracePeriodSeconds: {grace}
  containers:
  - name: etcd
    image: etcd:3.5.0
    command:
    - etcd
"""


def read(text):
    return first_mapping(text.encode())


def saved(directory, text):
    (directory / "file").write_text(text)
    return directory / "file"


def experiment(text, directory):
    document = f"apiVersion: chaos-mesh.org/v1alpha1\nkind: PodChaos\nspec:\n  {text}"
    return load_manifest(saved(directory, document)).spec


def kubeadm_edit(text, _):
    edited = read(kubeadm_config.for_version(text, "1.34.0"))
    assert edited.pop("kubernetesVersion") == "v1.34.0"
    return edited


def kubeconfig_copy(text, directory):
    document = (
        "contexts: [{name: a, context: {cluster: a}}]\n"
        f"clusters:\n- name: a\n  cluster:\n    {text}"
    )
    copy = extract_context([saved(directory, document)], "a")
    return first_mapping(copy)["clusters"][0]["cluster"]


READERS = {
    "manifest": lambda text, _: read(text),
    "chart": lambda text, _: helm_manifests.documents(text)[0],
    "kubeconfig": lambda text, directory: read_document(saved(directory, text)),
    "copy of a kubeconfig": kubeconfig_copy,
    "edit of kubeadm's configuration": kubeadm_edit,
    "experiment": experiment,
}


@pytest.mark.parametrize("reader", READERS)
def test_values_and_keys_are_read_like_kubectl(reader, tmp_path):
    for text, value in SCALARS.items():
        key = value if isinstance(value, str) else json.dumps(value)
        for line, expected in (
            (f"a: {text}", {"a": value}),
            (f"a: '{text}'", {"a": text}),
            (f"{text}: a", {key: "a"}),
            (f"'{text}': a", {text: "a"}),
        ):
            # `repr` distinguishes 1, 1.0 and True.
            assert repr(READERS[reader](line, tmp_path)) == repr(expected), line


@pytest.mark.parametrize(("text", "value"), SCALARS.items())
def test_single_fields_are_read_like_kubectl(text, value):
    assert control_plane_endpoint(f"controlPlaneEndpoint: {text}") == str(value or "")
    state = kubeadm_config.parse_state(f"dns:\n  disabled: {text}")
    assert state.disabled_add_ons == (("coredns",) if value is True else ())
    grace = Manifest(POD.format(grace=text), "etcd").grace
    assert grace == (value if type(value) is int else None)


def kubeadm_flag(version, text):
    config = f"apiVersion: kubeadm.k8s.io/{version}"
    return kubeadm_config.with_api_server_flags(config, [f"--a={text}"])


WRITERS = {
    "document": (lambda text: dump({"a": text}), ["a"]),
    "output": (lambda text: tabular.document({"a": text}, "yaml"), ["a"]),
    "node name": (
        lambda text: kubeadm_config.with_init_configuration("a: b", name=text).split("---")[1],
        ["name"],
    ),
    "flag in v1beta3": (
        lambda text: kubeadm_flag("v1beta3", text),
        ["apiServer", "extraArgs", "a"],
    ),
    "flag in v1beta4": (
        lambda text: kubeadm_flag("v1beta4", text),
        ["apiServer", "extraArgs", 0, "value"],
    ),
    "flag after a rollback": (
        lambda text: kubeadm_config.for_rollback(kubeadm_flag("v1beta4", text), "1.30.0"),
        ["apiServer", "extraArgs", "a"],
    ),
    "static pod": (
        lambda text: Manifest(POD.format(grace=1), "etcd").with_image(text).text,
        ["spec", "containers", 0, "image"],
    ),
}


@pytest.mark.parametrize("writer", WRITERS)
@pytest.mark.parametrize("load", [read, yaml.safe_load], ids=["kubectl", "ansible"])
def test_written_strings_are_read_back_as_strings(writer, load):
    write, path = WRITERS[writer]
    for text in (*SCALARS, "~", "null", "<<", ".inf"):
        found = load(write(text))
        for part in path:
            found = found[part]
        assert found == text


def test_chart_keeps_a_value_without_a_default():
    assert helm_manifests.documents("a:\nb: {c: null}") == [{"a": None, "b": {"c": None}}]


def test_last_duplicate_key_of_kubeadms_configuration_wins():
    text = "kubernetesVersion: v1.32.0\nkubernetesVersion: v1.33.0"
    assert kubeadm_config.parse_state(text).version == "1.33.0"
    assert read(kubeadm_config.for_version(text, "1.34.0")) == {"kubernetesVersion": "v1.34.0"}
