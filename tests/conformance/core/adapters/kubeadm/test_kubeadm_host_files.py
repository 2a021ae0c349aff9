"""The real kubeadm changes only the host files that a plan announces, and loses no edit."""

import json
import os
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
import yaml

from pawl.core.model.actions import MigrateKubeletConfig
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.facts.cluster import ClusterState, Host, Installed
from pawl.core.model.plan import Plan, Source, Step, Target
from pawl.core.model.settings.layout import KUBELET_CONFIG, LayoutConfig
from pawl.core.planning.host_files import file_changes
from support.kube_apiserver import Api, api_server
from support.kubeadm_node import HOST, KUBELET, Node, kubeadm_node
from support.sshd import SSHD

pytestmark = [
    pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd"),
    pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root to log in"),
    pytest.mark.anyio,
    pytest.mark.conda,
]
OLD, NEW = "1.33.4", "1.34.3"
SOCKET = "unix:///run/crio/crio.sock"
SOCKET_FLAG = f"{kubeadm_flags.SOCKET_FLAG}={SOCKET}"
SOCKET_LINE = f"{kubeadm_flags.SOCKET_FIELD}: {SOCKET}\n"
CONFIG = f"# Raised for the batch jobs.\n{KUBELET.format(99)}readOnlyPort: 0\nsyncFrequency: 1m\n"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with api_server(tmp_path_factory.mktemp("kube")) as created:
        yield created


@pytest.fixture
async def node(api: Api, tmp_path: Path) -> AsyncIterator[Node]:
    async with kubeadm_node(api, tmp_path) as created:
        await created.init(OLD)
        yield created


def on_host(node: Node, path: str) -> Path:
    return node.directory / path.removeprefix("/var").lstrip("/")


def files_of(node: Node) -> dict[str, str]:
    patterns = ("/etc/kubernetes/*.conf", "/var/lib/kubelet/*")
    return {
        f"{Path(pattern).parent}/{file.name}": file.read_text()
        for pattern in map(Path, patterns)
        for file in on_host(node, str(pattern.parent)).glob(pattern.name)
    }


def announced(flags: str) -> set[str]:
    kubelet = Installed(component="kubelet", flags=tuple(flags.split()))
    host = Host(name=HOST, address="", installed=(kubelet,))
    step = Step(id="a", phase="nodes", action=MigrateKubeletConfig(host=HOST, target=NEW))
    source = Source(taken_at=0.0, fingerprint="", versions={})
    plan = Plan(cluster="test", target=Target(kubernetes=NEW), source=source, steps=(step,))
    state = ClusterState(cluster="test", taken_at=0.0, hosts=(host,))
    changes = file_changes(plan, state, LayoutConfig(kind="kubeadm"))
    return {change.subject.partition(":")[2] for change in changes if change.diff}


async def test_kubeadm_only_moves_the_cri_socket(node: Node) -> None:
    release, config, flags = await node.stage(NEW), KUBELET_CONFIG, kubeadm_flags.FILE
    as_json = json.dumps(yaml.safe_load(CONFIG))
    cases = [
        (CONFIG, f"--v=2 {SOCKET_FLAG}", []),
        (f'{CONFIG}containerRuntimeEndpoint: ""\n', f"--v=2 {SOCKET_FLAG} --node-ip=10.0.0.1", []),
        (as_json, f"--v=2 {SOCKET_FLAG}", []),
        (CONFIG, f"--v=2 {SOCKET_FLAG} -v=4", [flags]),  # kubeadm drops the short flag.
        (CONFIG + SOCKET_LINE, "--v=2", [config]),  # kubeadm clears the socket.
        (CONFIG, "--v=2", []),
    ]
    for text, words, expected in cases:
        on_host(node, kubeadm_flags.INSTANCE_CONFIG).unlink(missing_ok=True)
        annotation = {"kubeadm.alpha.kubernetes.io/cri-socket": SOCKET}  # kubeadm removes it.
        await node.patch(f"Node/{HOST}", {"metadata": {"annotations": annotation}})
        on_host(node, config).write_text(text)
        on_host(node, flags).write_text(f'KUBELET_KUBEADM_ARGS="{words}"\n')
        before = files_of(node)

        restored = await node.kubeadm.upgrade(HOST, "node", release, 1)

        assert [change.subject for change in restored] == [f"{HOST}:{path}" for path in expected]
        after = files_of(node)
        changed = {path for path in after if after[path] != before.get(path)}
        assert changed == announced(words) | {kubeadm_flags.INSTANCE_CONFIG}
        assert after[flags] == before[flags].replace(f" {SOCKET_FLAG}", "")
        if text == as_json:
            assert json.loads(after[config]) == yaml.safe_load(CONFIG + SOCKET_LINE)
        elif SOCKET_FLAG in words:
            assert after[config] == CONFIG + SOCKET_LINE


@pytest.mark.parametrize("status", [0, 1])
async def test_other_files_that_kubeadm_writes_are_restored(node: Node, status: int) -> None:
    script = f"cd /etc/kubernetes; echo a | tee admin.conf new.conf {KUBELET_CONFIG}; exit {status}"
    release, before = await node.stage(NEW, script), files_of(node)
    if status:
        with pytest.raises(StepFailed, match="kubeadm upgrade node"):
            await node.kubeadm.upgrade(HOST, "node", release, 1)
    else:
        changes = await node.kubeadm.upgrade(HOST, "node", release, 1)
        assert {Path(change.subject).name: change.is_restored for change in changes} == {
            "admin.conf": True,
            "config.yaml": True,
            "new.conf": False,
        }
    flags = {kubeadm_flags.FILE: 'KUBELET_KUBEADM_ARGS="--v=2"\n'}
    assert files_of(node) == before | flags | {"/etc/kubernetes/new.conf": "a\n"}
