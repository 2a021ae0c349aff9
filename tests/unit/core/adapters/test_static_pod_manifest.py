"""Static pod manifests are edited in place, without unintended changes."""

import base64
import json

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from pawl.core.adapters.hosts.runtimes.manifest import Manifest
from pawl.core.adapters.hosts.runtimes.pods import Container, RuntimeState, facts_of
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.images import image_of, version_of

API_SERVER = """\
apiVersion: v1
kind: Pod
metadata:
  name: kube-apiserver   # by kubeadm
  namespace: kube-system
spec:
  containers:
  - name: audit-shipper
    image: registry.example/shipper:v9
    command: [ship, --from=/var/log]
  - command:
    - kube-apiserver
    - --advertise-address=198.18.0.11
    - --etcd-servers=https://127.0.0.1:2379 # its own
    # required by the auditors
    - --tls-cipher-suites=A,B
    image: registry.k8s.io/kube-apiserver:v1.36.0
    name: kube-apiserver
    resources: {requests: {cpu: 250m}}
  hostNetwork: true
status: {}
"""


def test_image_and_flags_are_read() -> None:
    found = Manifest(API_SERVER, "kube-apiserver")
    assert found.version == "1.36.0"
    assert found.flags[0] == "--advertise-address=198.18.0.11"
    assert len(found.flags) == 3


@pytest.mark.parametrize(
    ("behind", "pulls"),
    [
        ("", ""),
        ("\n    imagePullPolicy: IfNotPresent", ""),
        ("\n    imagePullPolicy: Always", "tag"),
        ("@sha256:ab12\n    imagePullPolicy: 'Always'", "digest"),
    ],
)
def test_image_pull_behavior_is_read(behind: str, pulls: str) -> None:
    text = API_SERVER.replace(":v1.36.0", f":v1.36.0{behind}")
    text = text.replace(":v9", ":v9\n    imagePullPolicy: Always")  # of another container
    assert facts_of("kube-apiserver", "cp-1", text, {}, RuntimeState("", ""))["pulls"] == pulls


def test_version_change_edits_only_the_tag() -> None:
    changed = Manifest(API_SERVER, "kube-apiserver").with_version("1.37.0")
    assert changed.text == API_SERVER.replace("kube-apiserver:v1.36.0", "kube-apiserver:v1.37.0")


def test_adding_and_removing_a_flag_restores_the_original() -> None:
    before = Manifest(API_SERVER, "kube-apiserver")
    emulating = before.with_flags((*before.flags, "--emulated-version=1.36"))
    assert emulating.flags[-1] == "--emulated-version=1.36"
    later = emulating.with_flags((*before.flags, "--emulated-version=1.37"))
    assert later.text == emulating.text.replace("=1.36", "=1.37")
    assert later.with_flags(before.flags).text == API_SERVER


def test_grace_period_is_added_only_if_missing() -> None:
    before = Manifest(API_SERVER, "kube-apiserver")
    assert before.grace is None
    longer = before.with_grace(70)
    assert longer.text == API_SERVER.replace(
        "spec:\n", "spec:\n  terminationGracePeriodSeconds: 70\n"
    )
    assert longer.grace == 70
    assert longer.with_grace(40).text == longer.text, "an existing value is preserved"


@pytest.mark.parametrize("indent", [None, 2])
def test_manifest_in_json_stays_json(indent: int | None) -> None:
    """A broken manifest would leave the pod down, because it is already stopped at this point."""
    pod = yaml.safe_load(API_SERVER)
    before = Manifest(json.dumps(pod, indent=indent), "kube-apiserver")
    changed = before.with_grace(70).with_version("1.37.0").with_flags((*before.flags, "--a=b c"))
    pod["spec"]["terminationGracePeriodSeconds"] = 70
    _, container = pod["spec"]["containers"]
    container["image"] = image_of(container["image"], "1.37.0")
    container["command"].append("--a=b c")
    assert json.loads(changed.text) == pod


@given(st.lists(st.text(st.characters(codec="ascii", exclude_categories=["Cc"])), min_size=1))
def test_any_flags_can_be_written(values: list[str]) -> None:
    flags = tuple(f"--f{number}={value}" for number, value in enumerate(values))
    changed = Manifest(API_SERVER, "kube-apiserver").with_flags(flags)
    assert changed.flags == flags
    assert changed.version == "1.36.0"


@pytest.mark.parametrize(
    ("image", "version"),
    [
        ("registry.k8s.io/kube-apiserver:v1.36.0", "1.36.0"),
        ("registry.k8s.io/etcd:3.6.8-0", "3.6.8"),
        ("reg.example:5000/k8s/kube-scheduler:v1.37.0-rc.1", "1.37.0-rc.1"),
        ("registry.k8s.io/etcd@sha256:" + "a" * 64, ""),
        ("reg.example:5000/k8s/etcd:3.6.8-0@sha256:" + "a" * 64, "3.6.8"),
        ("registry.k8s.io/etcd:latest", ""),
    ],
)
def test_version_is_parsed_from_the_image(image: str, version: str) -> None:
    assert version_of(image) == version


def test_image_for_another_version_keeps_registry_and_tag_format() -> None:
    assert (
        image_of("reg.example:5000/k8s/etcd:3.6.8-0", "3.7.0")
        == "reg.example:5000/k8s/etcd:3.7.0-0"
    )
    assert image_of("reg.example/etcd:3.6.8", "3.7.0") == "reg.example/etcd:3.7.0"
    assert image_of("quay.io/coreos/etcd:v3.6.8", "3.7.0") == "quay.io/coreos/etcd:v3.7.0"
    pinned = "registry.k8s.io/kube-apiserver:v1.36.0@sha256:" + "a" * 64
    assert image_of(pinned, "1.37.0") == "registry.k8s.io/kube-apiserver:v1.37.0"
    with pytest.raises(StepFailed, match="has only a digest"):
        image_of("registry.k8s.io/etcd@sha256:" + "a" * 64, "3.7.0")


def test_image_pulled_by_digest_takes_its_version_from_the_manifest() -> None:
    """Container runtimes do not store a tag for such an image."""
    digest, other = "sha256:" + "a" * 64, "sha256:" + "b" * 64
    image = {"id": "x", "repoDigests": [f"registry.k8s.io/etcd@{digest}"]}
    seen = RuntimeState("", base64.b64encode(json.dumps({"images": [image]}).encode()).decode())
    container = Container(image_ref="x")
    assert seen.version(container, f"registry.k8s.io/etcd:3.6.8-0@{digest}") == "3.6.8"
    assert seen.version(container, f"registry.k8s.io/etcd:3.6.14-0@{other}") == ""


@pytest.mark.parametrize("text", ["", "a: [", "[]", "spec: {containers: [{name: kube-apiserver}]}"])
def test_unrecognized_manifest_is_rejected(text: str) -> None:
    with pytest.raises(StepFailed, match="not as kubeadm writes it"):
        Manifest(text, "kube-apiserver")


def test_single_line_command_stays_on_one_line() -> None:
    """Regression test: the edit was rejected after the pod had already been stopped."""
    text = "spec: {containers: [{name: etcd, image: 'e:3.6.8-0', command: [etcd, --a=b]}]}"
    changed = Manifest(text, "etcd").with_flags(("--a=b,c", "--d"))
    assert changed.text == text.replace("etcd, --a=b", '"etcd", "--a=b,c", "--d"')


def test_renamed_flag_keeps_its_position() -> None:
    before = Manifest(API_SERVER, "kube-apiserver")
    flags = ("--address=198.18.0.11", *before.flags[1:], "--new")
    changed = before.with_flags(flags)
    assert changed.text == API_SERVER.replace("--advertise-address", "--address").replace(
        "=A,B\n", "=A,B\n    - --new\n"
    )


def pod(container: str, head: str = "") -> str:
    image = "" if "    image:" in container else "    image: r.example/etcd:3.6.8-0\n"
    return f"{head}kind: Pod\nspec:\n  containers:\n  - name: etcd\n{image}{container}"


BLOCK = "    command:\n    - etcd\n    - --a=1\n"
EDITABLE = {
    "args": pod("    command: [etcd]\n    args:\n    - --a=1\n"),
    "args without a command": pod("    args: [--a=1]\n"),
    "empty args": pod(f"{BLOCK}    args: []\n"),
    "byte order mark": pod(BLOCK, head="\ufeff"),
    "CRLF": pod(BLOCK).replace("\n", "\r\n"),
    "no final line break": pod(BLOCK).rstrip(),
    "duplicate command": pod(BLOCK.replace("=1", "=0") + BLOCK),
    "duplicate image": pod(f"    image: r/e:3.5.0\n{BLOCK}    image: r.example/etcd:3.6.8-0\n"),
    "folded flag": pod(BLOCK.replace("--a", ">-\n      --a") + "    workingDir: /x\n"),
    "separate value": pod(BLOCK.replace("=1", "\n    - '1'")),
    "wrapper": pod(BLOCK.replace("- etcd", "- /go-runner\n    - --also-stdout\n    - /bin/etcd")),
    "comment in a flow list": pod("    command: [etcd, # keep\n      --a=1]\n"),
}


@pytest.mark.parametrize("form", EDITABLE)
def test_edits_change_only_the_image_and_flags(form: str) -> None:
    before = Manifest(EDITABLE[form], "etcd")
    assert (before.flags, before.rewrite_blocker()) == (("--a=1",), None)
    after = before.with_version("3.7.0").with_flags(("--a=1", "--b=2"))
    expected = yaml.safe_load(before.text)
    (container,) = expected["spec"]["containers"]
    container["image"] = "r.example/etcd:3.7.0-0"
    (container.get("args") or container["command"]).append("--b=2")
    assert yaml.safe_load(after.text) == expected
    assert after.text.count("# keep") == before.text.count("# keep")
    assert after.with_flags(("--a=3",)).flags == ("--a=3",)


def test_flag_in_args_is_changed_in_place() -> None:
    before = Manifest(pod(f"{BLOCK}    args:\n    - --b=1\n"), "etcd")
    assert before.with_flags(("--a=1", "--b=2")).text == before.text.replace("--b=1", "--b=2")


def test_only_flag_in_args_can_be_removed() -> None:
    before = Manifest(pod(f"{BLOCK}    args:\n    - --emulated-version=1.36\n"), "etcd")
    assert before.rewrite_blocker() is None
    assert before.with_flags(("--a=1",)).flags == ("--a=1",)


def test_document_separator_at_the_end_is_preserved() -> None:
    before = Manifest(pod(f"{BLOCK}---\n"), "etcd")
    assert before.with_flags(("--a=2",)).text == before.text.replace("--a=1", "--a=2")


def test_negative_number_is_a_flag_value() -> None:
    assert Manifest(pod(BLOCK.replace("=1", "\n    - '-1'")), "etcd").flags == ("--a=-1",)


@pytest.mark.parametrize(
    ("container", "reason"),
    [
        ("    command: [/bin/sh, -c, 'exec etcd --a=1']\n", "a shell starts"),
        (BLOCK.replace(":", ": &c") + "  - {name: x, image: y, command: *c}\n", "its flags"),
        (f"    image: &i r/e:3.6.8\n{BLOCK}  initContainers: [{{image: *i}}]\n", "its image"),
        (f"{BLOCK}    <<: {{args: [--b=1]}}\n", "merge key"),
        (f"{BLOCK}    env: &e [*e]\n", "too large"),
    ],
)
def test_edit_with_side_effects_is_rejected(container: str, reason: str) -> None:
    manifest = Manifest(pod(container), "etcd")
    assert manifest.flags == ("--a=1",)
    assert reason in (manifest.rewrite_blocker() or "")
    with pytest.raises(StepFailed, match=reason):
        manifest.with_version("3.7.0").with_flags(("--a=1", "--b=2"))
