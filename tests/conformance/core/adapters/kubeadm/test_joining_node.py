"""The real kubeadm generates a joining node's static pods, and the real binaries validate them."""

from pathlib import Path

import anyio
import pytest
import yaml
from msgspec.structs import replace

from lab.artifacts import LAB_ARTIFACTS
from pawl.app.check.joining_node import try_joining_node
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.artifacts.packages.packaged import WithKubeadm
from pawl.core.adapters.hosts.flag_validator import BinaryFlagValidator
from pawl.core.adapters.kube.kubeadm_config import parse_state
from pawl.core.adapters.kubeadm import static_pods
from pawl.core.model.errors import Unreachable
from pawl.core.model.plan import Target
from pawl.core.model.version import Minor, Version
from pawl.core.preflight.plan_evidence import JoiningNode
from pawl.core.rules.kubeadm_manifests import versioned_etcd_flags
from support.binaries import binaries
from support.cluster_states import cluster
from support.versions import NEW, OLD

pytestmark = pytest.mark.anyio


def configuration(**settings: object) -> str:
    header = {"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration"}
    return yaml.safe_dump({**header, "kubernetesVersion": f"v{OLD}", **settings})


def arguments(**flags: str) -> dict[str, object]:
    return {"extraArgs": [{"name": k.replace("_", "-"), "value": v} for k, v in flags.items()]}


async def join(config: str) -> JoiningNode:
    validator = BinaryFlagValidator(WithKubeadm(artifact_store(LAB_ARTIFACTS).resolver), ())
    state = replace(cluster(kubernetes=OLD), kubeadm=parse_state(config))
    return await try_joining_node(validator, config, state, Target(kubernetes=NEW))


@pytest.mark.parametrize("version", [OLD, NEW])
@pytest.mark.parametrize("etcd", ["3.5.33", "3.6.14"])
async def test_etcd_flags_in_the_version_table_are_those_of_kubeadm(
    version: str, etcd: str, tmp_path: Path
) -> None:
    kubeadm = tmp_path / "kubeadm"
    await anyio.to_thread.run_sync(binaries, "kubeadm", version, tmp_path)
    config = configuration(etcd={"local": {"imageTag": f"{etcd}-0"}})
    *_, pod = await static_pods.generate(kubeadm, config, version)
    assert set(versioned_etcd_flags(Minor.parse(version), Minor.parse(etcd))) <= set(pod.flags)


async def test_valid_flags_that_refer_to_the_host_are_accepted() -> None:
    api_server = arguments(
        audit_policy_file="/etc/audit.yaml",
        audit_log_path="/var/log/audit.log",
        encryption_provider_config="/etc/encryption.yaml",
        authentication_config="/etc/authentication.yaml",
        admission_control_config_file="/etc/admission.yaml",
        bind_address="$(HOST_IP)",
    )
    scheduler = arguments(config="/etc/scheduler.yaml")
    tried = await join(configuration(apiServer=api_server, scheduler=scheduler))
    assert tried.rejections == ()
    assert tried.default_etcd is not None
    assert tried.default_etcd >= Version.parse("3.6.0")


async def test_etcd_accepts_the_flags_that_kubeadm_generates_for_it() -> None:
    local = {"imageTag": "3.6.14-0", **arguments(quota_backend_bytes="8589934592")}
    assert await join(configuration(etcd={"local": local})) == JoiningNode()


async def test_each_component_rejects_its_invalid_flag() -> None:
    config = configuration(
        apiServer=arguments(feature_gates="NoSuchGate=true"),
        controllerManager=arguments(pod_eviction_timeout="1m"),
        scheduler=arguments(secure_port="x"),
        etcd={"local": {"imageTag": "3.6.14-0", **arguments(enable_v2="true")}},
    )
    assert len({rejected.component for rejected in (await join(config)).rejections}) == 4


async def test_failure_of_kubeadm_names_its_cause() -> None:
    with pytest.raises(Unreachable, match="serviceSubnet"):
        await join(configuration(networking={"serviceSubnet": "none"}))
