"""A kubelet's files get the real kubeadm's migrations, as the plan announces, and lose no edit."""

import json
import os
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
import yaml

from pawl.core.formats.kubeadm_objects import KUBEADM_CONFIG
from pawl.core.model.actions import MigrateKubeletConfig
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.facts.cluster import ClusterState, Host, Installed
from pawl.core.model.facts.cluster import Node as NodeFact
from pawl.core.model.plan import Plan, Source, Step, Target
from pawl.core.model.settings.layout import KUBELET_CONFIG, LayoutConfig
from pawl.core.planning.host_files import file_changes
from support.kube_apiserver import Api, api_server
from support.kubeadm_node import HOST, KUBELET, Json, Node, kubeadm_node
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
DISABLED_GATES = "ControlPlaneKubeletLocalMode: false, NodeLocalCRISocket: false"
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
    state = ClusterState(
        cluster="test", taken_at=0.0, hosts=(host,), nodes=(NodeFact(name=HOST, kubelet=OLD),)
    )
    changes = file_changes(plan, state, LayoutConfig(kind="kubeadm"))
    return {c.subject.partition(":")[2] for c in changes if c.diff and c.kind == "file"}


async def prepare(node: Node, config: str, flags: str) -> None:
    """Give the node the files and the annotation from before the socket's migration."""
    on_host(node, kubeadm_flags.INSTANCE_CONFIG).unlink(missing_ok=True)
    annotation = {"kubeadm.alpha.kubernetes.io/cri-socket": SOCKET}
    await node.patch(f"Node/{HOST}", {"metadata": {"annotations": annotation}})
    on_host(node, KUBELET_CONFIG).write_text(config)
    on_host(node, kubeadm_flags.FILE).write_text(f'KUBELET_KUBEADM_ARGS="{flags}"\n')


async def migrated(node: Node) -> Json:
    """Return everything that kubeadm's migrations change."""
    files = files_of(node)
    return {
        "files": sorted(files),
        "flags": sorted(files[kubeadm_flags.FILE].split('"')[1].split()),
        "instance": files.get(kubeadm_flags.INSTANCE_CONFIG),
        "socket": yaml.safe_load(files[KUBELET_CONFIG]).get(kubeadm_flags.SOCKET_FIELD) or "",
        "server": yaml.safe_load(files[kubeadm_flags.KUBECONFIG])["clusters"][0]["cluster"][
            "server"
        ],
        "annotations": (await node.get(f"Node/{HOST}"))["metadata"].get("annotations"),
    }


async def test_socket_moves_as_announced_and_every_setting_stays(node: Node) -> None:
    release, config, flags = await node.stage(NEW), KUBELET_CONFIG, kubeadm_flags.FILE
    as_json = json.dumps(yaml.safe_load(CONFIG))
    cases = [
        (CONFIG, f"--v=2 {SOCKET_FLAG}"),
        (f'{CONFIG}containerRuntimeEndpoint: ""\n', f"--v=2 {SOCKET_FLAG} --node-ip=10.0.0.1"),
        (as_json, f"--v=2 {SOCKET_FLAG}"),
        (CONFIG, f"--v=2 {SOCKET_FLAG} -v=4"),  # kubeadm would drop the short flag.
        (CONFIG + SOCKET_LINE, "--v=2"),  # kubeadm would clear the socket.
    ]
    for text, words in cases:
        await prepare(node, text, words)
        before = files_of(node)

        await node.kubeadm.upgrade(HOST, "node", release, 1)

        after = files_of(node)
        assert {path for path in after if after[path] != before.get(path)} == announced(words)
        assert after[flags] == before[flags].replace(f" {SOCKET_FLAG}", "")
        assert kubeadm_flags.cri_socket(after[kubeadm_flags.INSTANCE_CONFIG]) == SOCKET
        if text == as_json:
            assert json.loads(after[config]) == yaml.safe_load(CONFIG + SOCKET_LINE)
        else:
            assert after[config] == CONFIG + SOCKET_LINE


async def test_node_without_a_socket_in_its_files_keeps_the_annotation(node: Node) -> None:
    await prepare(node, CONFIG, "--v=2")
    before = await migrated(node)
    await node.kubeadm.upgrade(HOST, "node", await node.stage(NEW), 1)
    assert await migrated(node) == before


@pytest.mark.parametrize(
    ("version", "gates", "is_shared"),
    [
        (OLD, "", True),
        (NEW, "", True),
        (NEW, "", False),
        (
            NEW,
            f"featureGates: {{{DISABLED_GATES}}}",
            True,
        ),
    ],
)
async def test_migrations_are_those_of_kubeadm_upgrade_node(
    node: Node, api: Api, version: str, gates: str, is_shared: bool
) -> None:
    release = await node.stage(version)
    endpoint = api.url.removeprefix("https://") if is_shared else "api.example:6443"
    text = (await node.data("kubeadm-config"))["ClusterConfiguration"]
    text += f"controlPlaneEndpoint: {endpoint}\n{gates}\n"
    await node.patch(KUBEADM_CONFIG, {"data": {"ClusterConfiguration": text}})
    # kubeadm recognizes a control plane node by this file.
    on_host(node, "/etc/kubernetes/manifests").mkdir()
    on_host(node, "/etc/kubernetes/manifests/kube-apiserver.yaml").touch()
    kubeconfig = on_host(node, kubeadm_flags.KUBECONFIG)
    original = f"# Managed by Ansible.\n{kubeconfig.read_text()}"

    await prepare(node, CONFIG, f"--v=2 {SOCKET_FLAG}")
    await node.run_kubeadm(version, "node")
    expected = await migrated(node)
    assert (expected["server"] != api.url) == (is_shared and not gates)

    await prepare(node, CONFIG, f"--v=2 {SOCKET_FLAG}")
    kubeconfig.write_text(original)
    await node.kubeadm.upgrade(HOST, "node", release, 1)
    assert await migrated(node) == expected
    assert kubeconfig.read_text() == original.replace(api.url, expected["server"])


async def test_config_that_pawl_0_6_left_to_kubeadm_is_restored(node: Node) -> None:
    release, config = await node.stage(NEW), on_host(node, KUBELET_CONFIG)
    script = '"$1" upgrade node --skip-phases=preflight,control-plane,addon >"$2" 2>&1'
    paths = f"{node.directory}/opt/kubelet/{NEW}/kubeadm", f"{node.directory}/var/epoch.kubeadm.log"

    async def interrupt(text: str, flags: str) -> None:
        await prepare(node, text, flags)
        await node.hosts.run(HOST, ["sh", "-c", script, "sh", *paths], seconds=600)
        assert "batch jobs" not in config.read_text()

    await interrupt(CONFIG, f"--v=2 {SOCKET_FLAG}")
    await node.kubeadm.upgrade(HOST, "node", release, 1)  # a resume
    assert config.read_text() == CONFIG + SOCKET_LINE

    await interrupt(CONFIG + SOCKET_LINE, "--v=2")
    damaged = config.read_text()
    assert SOCKET not in damaged
    assert await node.kubeadm.restore_kubelet_files(HOST, 1)  # an abort
    assert config.read_text() == CONFIG + SOCKET_LINE
    assert not await node.kubeadm.restore_kubelet_files(HOST, 1)

    config.write_text(edited := f"{damaged}podPidsLimit: 7\n")
    with pytest.raises(StepFailed, match="may have removed the CRI socket"):
        await node.kubeadm.upgrade(HOST, "node", release, 1)
    assert config.read_text() == edited


async def test_file_that_changes_after_it_was_read_is_not_overwritten(node: Node) -> None:
    await prepare(node, CONFIG, f"--v=2 {SOCKET_FLAG}")
    real = node.directory / "kubeadm"
    await node.stage(NEW)
    (node.directory / f"opt/kubelet/{NEW}/kubeadm").rename(real)
    edit = f"[ -e {real}.ran ] || echo 'podPidsLimit: 7' >>{KUBELET_CONFIG}; : >{real}.ran"
    release = await node.stage(NEW, f'{edit}; exec {real} "$@"')
    with pytest.raises(Temporary, match=r"config\.yaml on admin was changed outside pawl"):
        await node.kubeadm.upgrade(HOST, "node", release, 1)
    await node.kubeadm.upgrade(HOST, "node", release, 1)
    assert files_of(node)[KUBELET_CONFIG] == f"{CONFIG}podPidsLimit: 7\n{SOCKET_LINE}"


async def test_nothing_changes_if_kubeadm_fails_or_is_not_the_approved_one(node: Node) -> None:
    await prepare(node, CONFIG, f"--v=2 {SOCKET_FLAG}")
    before, approved = files_of(node), await node.stage(NEW)
    failing = await node.stage(NEW, "echo invalid gate >&2; exit 1")
    for release, message in ((approved, "approved checksum"), (failing, "failed: invalid gate")):
        with pytest.raises(StepFailed, match=message):
            await node.kubeadm.upgrade(HOST, "node", release, 1)
    assert files_of(node) == before
