"""The sandbox keeps a cluster's flags and files, except for keys, addresses and host paths."""

import json
from typing import Any

import pytest

from pawl.core.model.facts.flags import value_of
from pawl.rehearsal.configuration import Configuration, configure
from pawl.rehearsal.inputs import Component
from pawl.rehearsal.launcher import platform_blocker
from support.source_cluster import FILES, FLAGS


def configured(
    *flags: str, name: str = "kube-apiserver", files: dict[str, bytes] = FILES
) -> Configuration:
    return configure(name, Component(version="1.34.3", binary="", flags=flags, files=files))


def document(result: Configuration, flag: str) -> Any:
    return json.loads(result.files[value_of(result.flags, flag) or ""])


@pytest.mark.parametrize("name", FLAGS)
def test_no_host_path_or_address_remains(name: str) -> None:
    result = configured(*FLAGS[name].split(), name=name)
    text = repr((result.flags, result.files))
    assert not any(part in text for part in ("/etc/", "/var/", "198.18.0.10"))


@pytest.mark.parametrize(
    "flag",
    [
        "--runtime-config=api/all=true",
        "--feature-gates=A=true",
        "--emulated-version=1.33",
        "--etcd-prefix=/custom",
        "--profiling",
        "--oidc-issuer-url=https://login.example.com",
    ],
)
def test_behavior_flags_are_kept(flag: str) -> None:
    result = configured(flag)
    assert flag in result.flags
    assert flag.partition("=")[0] not in result.replaced


def test_flag_for_an_unknown_file_keeps_its_name_and_is_listed() -> None:
    result = configured("--token_auth_file", "/etc/tokens.csv", "--future=/etc/x")
    assert {"--token-auth-file=", "--future="} <= set(result.flags)
    assert {"--token-auth-file", "--future"} <= result.replaced


def test_host_path_never_becomes_a_file_name() -> None:
    result = configured("--authentication-config=/../../x", files={"/../../x": b"kind: A"})
    assert result.files[value_of(result.flags, "--authentication-config") or ""] == b"kind: A"
    assert not any(".." in path for path in result.files)


def test_advertised_address_has_the_family_of_the_service_range() -> None:
    result = configured("--service-cluster-ip-range=fd00::/108,10.0.0.0/16")
    assert ":" in (value_of(result.flags, "--advertise-address") or "")


def test_cluster_audit_rules_follow_those_of_the_rehearsal() -> None:
    policy = document(configured("--audit-policy-file=/etc/audit.yaml"), "--audit-policy-file")
    assert policy["rules"][-2:] == [{"level": "None"}, {"level": "Metadata"}]


def test_nested_admission_file_is_inlined() -> None:
    flag = "--admission-control-config-file"
    (plugin,) = document(configured(f"{flag}=/etc/admission.yaml"), flag)["plugins"]
    assert plugin["configuration"]["defaults"] == {"enforce": "baseline"}


def test_admission_plugin_without_its_file_is_disabled_and_listed() -> None:
    admission = b"kind: AdmissionConfiguration\nplugins: [{name: EventRateLimit, path: /missing}]"
    result = configured(
        "--enable-admission-plugins=NodeRestriction,EventRateLimit",
        "--admission-control-config-file=/a",
        files={"/a": admission},
    )
    assert value_of(result.flags, "--enable-admission-plugins") == "NodeRestriction"
    assert "EventRateLimit" in result.omitted.pop()


def test_authorization_webhook_uses_the_stub() -> None:
    content = b"""kind: AuthorizationConfiguration
authorizers: [{webhook: {connectionInfo: {type: InClusterConfig}}}]"""
    result = configured("--authorization-config=/a", files={"/a": content})
    (authorizer,) = document(result, "--authorization-config")["authorizers"]
    assert authorizer["webhook"]["connectionInfo"] == {
        "type": "KubeConfigFile",
        "kubeConfigFile": "/rehearsal/webhook.conf",
    }


def test_other_operating_systems_are_told_to_use_linux() -> None:
    assert "Linux VM" in (platform_blocker("darwin", "arm64") or "")
    assert platform_blocker("linux", "aarch64") is None


def test_replaced_cloud_provider_is_listed_as_not_rehearsed() -> None:
    assert configured("--cloud-provider=external").omitted == set()
    assert configured("--cloud-provider=gce").omitted == {
        "the in-tree cloud provider of kube-apiserver"
    }
