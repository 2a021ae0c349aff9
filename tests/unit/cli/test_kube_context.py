"""`--context` selects a cluster other than the kubeconfig's current one."""

from pathlib import Path

import anyio
import pytest
import yaml

from pawl.app.check.api_only import open_cluster
from pawl.cli.commands.init import init
from pawl.core.kubeconfig.context import current_context
from pawl.core.model.errors import ConfigError

KUBECONFIG = """\
current-context: dev
contexts:
- {name: dev, context: {cluster: dev, user: dev}}
- {name: prod, context: {cluster: prod, user: prod}}
clusters:
- {name: dev, cluster: {server: "https://198.18.0.1:6443"}}
- {name: prod, cluster: {server: "https://198.18.0.2:6443"}}
users:
- {name: dev, user: {token: dev-secret}}
- {name: prod, user: {tokenFile: token}}
"""


@pytest.fixture(autouse=True)
def kubeconfig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "kube").mkdir()
    (tmp_path / "kube/config").write_text(KUBECONFIG)
    (tmp_path / "kube/token").write_text("prod-secret")
    (tmp_path / "hosts.csv").write_text("cp-1,198.18.0.2,control-plane+etcd\n")
    monkeypatch.setenv("KUBECONFIG", "kube/config")
    monkeypatch.chdir(tmp_path)


def test_api_commands_use_a_temporary_copy_of_the_context() -> None:
    async def connect() -> Path:
        async with open_cluster(None, None, "prod") as cluster:
            copy = Path(cluster.config.api.kubeconfig)
            context = current_context(copy)
            assert (context.cluster_name, context.token()) == ("prod", "prod-secret")
            assert cluster.config.cluster == "prod"
            return copy

    assert not anyio.run(connect).exists()


def test_init_saves_only_the_selected_context() -> None:
    init(Path("hosts.csv"), context="prod")
    api = yaml.safe_load(Path("pawl.yaml").read_text())["api"]
    saved = Path(api["kubeconfig"])
    assert api["endpoint"] == current_context(saved).cluster.server == "https://198.18.0.2:6443"
    assert "dev" not in saved.read_text().replace(str(Path.cwd()), "")
    assert saved.stat().st_mode & 0o777 == 0o600


def test_init_does_not_overwrite_the_context_of_another_cluster() -> None:
    init(Path("hosts.csv"), context="prod")
    with pytest.raises(ConfigError, match="may belong to another cluster"):
        init(Path("hosts.csv"), context="dev", output=Path("dev.yaml"))


def test_unknown_context_is_reported_with_the_kubeconfig() -> None:
    with pytest.raises(ConfigError, match=r"(?s)kube/config.*no context 'staging'"):
        init(Path("hosts.csv"), context="staging")


def test_init_merges_kubeconfig_files(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("first").write_text("current-context: prod")
    monkeypatch.setenv("KUBECONFIG", "missing:first:kube/config")
    init(Path("hosts.csv"))
    saved = current_context(Path("pki/kubeconfig"))
    assert (saved.cluster_name, saved.token()) == ("prod", "prod-secret")
