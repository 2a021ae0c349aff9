"""Reading the configuration of a kube-proxy DaemonSet from a fake API server."""

from pathlib import Path
from typing import Any

import pytest

from pawl.check.adapters.api_facts import api_facts
from pawl.check.changelog.facts import Facts
from pawl.core.adapters.kube.client import KubeClient
from support.fake_api_server import fake_api

pytestmark = pytest.mark.anyio

DAEMONS = "/apis/apps/v1/daemonsets"
MAP = "/api/v1/namespaces/kube-system/configmaps/kube-proxy"
POD = {
    "containers": [
        {
            "command": ["/usr/local/bin/kube-proxy", "--config=/var/lib/kube-proxy/config.conf"],
            "env": [{"name": "KUBE_A", "value": "b"}],
        }
    ],
    "volumes": [{"name": "kube-proxy", "configMap": {"name": "kube-proxy"}}],
}
CONFIG = {
    "metadata": {"name": "kube-proxy"},
    "data": {
        "config.conf": "kind: KubeProxyConfiguration\nfeatureGates: {A: true}\n",
        "kubeconfig.conf": "kind: Config\n",
    },
}


def daemons(namespace: str = "kube-system") -> Any:
    meta = {"name": "kube-proxy", "namespace": namespace}
    return {"metadata": {}, "items": [{"metadata": meta, "spec": {"template": {"spec": POD}}}]}


async def read(directory: Path, responses: dict[str, Any]) -> Facts:
    routes: Any = {path: (200, body) for path, body in responses.items()}
    async with fake_api(directory, routes) as (_, kubeconfig):
        client = KubeClient(kubeconfig, "", 5.0)
        try:
            return Facts(api=await api_facts(client))
        finally:
            await client.aclose()


async def test_flags_feature_gates_and_variables_are_read_from_the_kubeadm_locations(
    tmp_path: Path,
) -> None:
    facts = await read(tmp_path, {DAEMONS: daemons(), MAP: CONFIG})
    assert facts.gate("A") == ["kube-proxy on DaemonSet kube-system/kube-proxy sets A=true"]
    assert facts.flag("config", {"kube-proxy"})
    assert [v.name for use in facts.all_configurations for v in use.variables] == ["KUBE_A"]
    assert not facts.unread_components(["kube-proxy"])


@pytest.mark.parametrize("answers", [{}, {DAEMONS: daemons()}, {DAEMONS: daemons(), MAP: {}}])
async def test_missing_configuration_is_reported_as_unavailable(
    answers: dict[str, Any], tmp_path: Path
) -> None:
    assert (await read(tmp_path, answers)).unread_components(["kube-proxy"])


async def test_kube_proxy_in_a_tenant_namespace_is_ignored(tmp_path: Path) -> None:
    assert (await read(tmp_path, {DAEMONS: daemons("tenant")})).api.proxies == ()


async def test_kubelet_config_map_is_read_and_is_optional(tmp_path: Path) -> None:
    text = "kind: KubeletConfiguration\nfeatureGates: {A: true}\n"
    present = {MAP.replace("kube-proxy", "kubelet-config"): {"data": {"kubelet": text}}}
    for responses in (present, {}):
        use = (await read(tmp_path, responses)).api.kubelet_config
        assert use is not None
        keys = {setting.key for document in use.documents for setting in document.settings}
        assert ("featureGates.A" in keys, use.unread) == (bool(responses), ())
