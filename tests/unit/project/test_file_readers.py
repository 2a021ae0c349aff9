"""Every file that a user provides is read by `pawl.core.user_files`, which limits its size."""

import ast
import re

import pytest

from support.paths import ROOT

SOURCE = ROOT / "src/pawl"
OTHER_READERS = {
    "the reader itself": "core/user_files.py",
    "data that ships with pawl": "core/model/findings/entry.py core/release_data/table.py",
    "files of the kernel": "core/engine/identity.py",
    "state and logs that pawl wrote": """
        app/reporting/support_bundle.py app/runs/launch.py app/snapshots/attempt.py
        check/adapters/manifests/latest_patches.py cli/commands/probe.py
        core/adapters/artifacts/cache.py core/adapters/files.py core/adapters/store/file_lock.py
        core/verify/prober/process.py core/verify/prober/prober.py core/verify/prober/throttle.py
        infra/terraform_cli/observations.py postgres/prober.py rehearsal/preparation.py
        simulator/storage.py core/adapters/artifacts/packages/signed_indexes.py""",
    "output of a child process": """
        core/adapters/artifacts/packages/openpgp.py core/adapters/charts/helm_cli.py
        core/adapters/kubeadm/static_pods.py infra/kops/command.py
        infra/terraform_cli/command.py""",
    "binaries, packages, snapshots and audit logs, which have no size limit": """
        app/snapshots/etcd_data.py app/snapshots/restore_hosts.py check/adapters/scan/audit.py
        cli/commands/artifact.py core/adapters/artifacts/identity.py
        core/adapters/artifacts/packages/deb.py core/adapters/artifacts/packages/extraction.py
        core/adapters/artifacts/packages/repository.py core/adapters/artifacts/packages/rpm.py
        core/adapters/etcd/snapshot.py core/adapters/go_binary.py core/adapters/hosts/ssh.py
        core/adapters/hosts/package_signatures.py rehearsal/launcher.py rehearsal/processes.py""",
}
NOT_FILES = re.compile(r"(os|tarfile|self|super\(\)|.*(Connection|_view|logins|tunnels))\.open")
"""Calls that return a descriptor, an archive or a connection."""


def reads_a_file(code: str) -> bool:
    """Return whether the code reads a file without `user_files`, apart from package resources."""
    tree = ast.parse(code)
    for node in ast.walk(tree):
        if not isinstance(node, ast.Call):
            continue
        name = ast.unparse(node.func)
        if name.startswith(("user_files.", "resources.files(")):
            continue
        if name.endswith((".read_text", ".read_bytes", "stdin.read", "stdin.buffer.read")):
            return True
        if name.rpartition(".")[2] == "open" and _opens_to_read(node):
            return True
    return False


def _opens_to_read(call: ast.Call) -> bool:
    if NOT_FILES.fullmatch(ast.unparse(call.func)):
        return False
    arguments = [*call.args, *(word.value for word in call.keywords if word.arg == "mode")]
    modes = [each.value for each in arguments if isinstance(each, ast.Constant)]
    return not {"w", "wb", "a", "a+", "ab", "x", "xb"} & set(modes)


def test_only_the_listed_modules_read_files_directly():
    """To fix a failure, use `user_files`, or list the module if no user provides the file."""
    texts = {str(p.relative_to(SOURCE)): p.read_text("utf-8") for p in SOURCE.rglob("*.py")}
    texts = {name: code for name, code in texts.items() if "open(" in code or ".read" in code}
    readers = {name for name, code in texts.items() if reads_a_file(code)}
    assert readers == {name for names in OTHER_READERS.values() for name in names.split()}


@pytest.mark.parametrize(
    "code",
    ["open(p)", "open(p, 'rb')", "p.open()", "Path(p).read_text()", "sys.stdin.buffer.read()"],
)
def test_direct_read_is_detected(code):
    assert reads_a_file(code)
