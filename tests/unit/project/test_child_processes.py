"""Every child process gets the session's private kubeconfig, unless it is listed here."""

import ast
import re
from collections.abc import Iterator

import pytest

from support.calls import called_names
from support.paths import ROOT

SOURCE = ROOT / "src/pawl"
LAUNCHER = re.compile(
    r"subprocess\.(run|call|check_\w+|Popen|get\w*output)"
    r"|(os|pty)\.(system|popen|exec\w+|(posix_)?spawn\w*)"
    r"|.*(\.(run|open)_process|subprocess_(exec|shell))"
    # pawl's own wrappers
    r"|pawl\..*\.(commands\.run|processes\.capture|run_logged|start_detached)"
    r"|pawl\..*\.(Terraform|RootModule|GroupCommands|Kops|LiveAddOns|LiveHooks)"
)
PINNED = re.compile(
    r"child_environment\(|for_cluster\(|kubeconfig=(self\.(_|_child_)?)?kubeconfig\b"
)
EXCEPTIONS = {
    "app/discovery/terraform.py": (1, "`pawl init` only reads the module"),
    "app/planning/kubectl.py": (1, "gets an empty kubeconfig"),
    "app/runs/launch.py": (1, "`pawl run` opens its own session"),
    "check/adapters/manifests/renderer.py": (1, "renders local files"),
    "cli/commands/demo.py": (1, "uses the simulator"),
    "core/adapters/artifacts/packages/openpgp.py": (1, "gpgv"),
    "core/adapters/call_log.py": (1, "implements run_logged"),
    "core/adapters/confine.py": (1, "part of the flag validation"),
    "core/adapters/etcd/local_restore.py": (1, "etcdutl"),
    "core/adapters/hosts/flag_validator.py": (1, "gets a kubeconfig that does not exist"),
    "core/adapters/hosts/routes.py": (1, "ssh -G"),
    "core/adapters/kubeadm/rendering.py": (1, "a dry run in a sandbox without a network"),
    "core/kubeconfig/plugin.py": (1, "the credential plugin of the pinned context"),
    "core/kubeconfig/private_files.py": (1, "deletes a directory"),
    "core/verify/prober/process.py": (1, "implements start_detached"),
    "infra/git.py": (1, "git"),
    "infra/processes.py": (2, "gets the environment of Terraform or GroupCommands"),
    "infra/terraform_cli/root_module.py": (1, "passes on the environment of RootModule"),
    "rehearsal/launcher.py": (2, "the sandbox"),
    "rehearsal/processes.py": (1, "in the sandbox"),
    "rehearsal/store.py": (1, "in the sandbox"),
}
"""The number of other launches in each module, and why they cannot change another cluster."""


def unpinned_launches(code: str) -> Iterator[str]:
    """Yield the calls and subclasses that start a process without the private kubeconfig."""
    for name, node in called_names(code):
        if LAUNCHER.fullmatch(name) and not PINNED.search(ast.unparse(node)):
            yield name


@pytest.mark.parametrize(
    "code",
    [
        "subprocess.run(['kubectl'], env={'KUBECONFIG': config.api.kubeconfig})",
        "from subprocess import check_output as output; output(['helm'])",
        "anyio.to_thread.run_sync(os.system, 'helm')",
        "asyncio.create_subprocess_exec('helm')",
        "from pawl.core.adapters.packs import commands; commands.run(a, kubeconfig=api.kubeconfig)",
    ],
)
def test_launch_without_the_private_kubeconfig_is_detected(code: str) -> None:
    assert list(unpinned_launches(code))


def test_every_child_process_gets_the_private_kubeconfig() -> None:
    """To fix a failure, pass `session.kubeconfig` or `session.child_environment()`."""
    found = {}
    for path in SOURCE.rglob("*.py"):
        if launches := list(unpinned_launches(path.read_text("utf-8"))):
            found[str(path.relative_to(SOURCE))] = len(launches)
    assert found == {module: count for module, (count, _) in EXCEPTIONS.items()}
