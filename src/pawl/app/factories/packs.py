"""Build the object that runs a verification pack, which is a file that lists the user's test
scripts and load tests."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from os import PathLike
from pathlib import Path

import msgspec

from pawl.core.adapters.kube import KubeClient
from pawl.core.adapters.packs import commands
from pawl.core.adapters.packs.chaos_mesh import ChaosMeshExperiment, load_manifest
from pawl.core.adapters.packs.load import load_pack
from pawl.core.adapters.user_classes import load_class
from pawl.core.model.settings.config import Config
from pawl.core.verify.analysis.pack import Check, CommandResult
from pawl.core.verify.checks.pack_runner import PackRunner


def pack_runner(
    path: Path, config: Config, client: Callable[[], KubeClient], kubeconfig: PathLike[str]
) -> PackRunner:
    """Load a verification pack (a file that lists user-defined checks), and return the object that
    runs its checks. `client` is called only for Chaos Mesh experiments.
    """
    path = path.resolve()
    pack = load_pack(path)
    manifests = {
        c.name: load_manifest(path.parent / c.chaos_mesh) for c in pack.checks if c.chaos_mesh
    }

    def chaos_mesh(check: Check) -> AbstractAsyncContextManager[str]:
        return ChaosMeshExperiment(client(), manifests[check.name], pack.pack, check).inject()

    async def command(check: Check) -> CommandResult:
        return await commands.run(
            check.command(), path.parent, check.env, check.timeout, kubeconfig=kubeconfig
        )

    experiments = None
    if config.chaos_provider:
        experiments = load_class("chaos_provider", config.chaos_provider)(config).inject_fault
    return PackRunner(
        pack=pack,
        commands=command,
        experiments=experiments,
        chaos_mesh=chaos_mesh,
        manifests={
            name: msgspec.json.encode(m, order="sorted").decode() for name, m in manifests.items()
        },
    )
