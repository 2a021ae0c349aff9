"""What an interrupted upgrade leaves of a kubelet's flags and of kubeadm's objects."""

import os
import subprocess
from itertools import product
from pathlib import Path

import pytest

from pawl.core.adapters.kubeadm import leftovers
from pawl.core.formats.kubeadm_objects import closest, upgraded
from pawl.core.model.facts import kubeadm_flags
from pawl.core.model.settings.layout import KUBELET_CONFIG

BACKUP = "/etc/kubernetes/tmp/kubeadm-kubelet-config123/config.yaml"
FILES = {
    KUBELET_CONFIG: "containerRuntimeEndpoint: unix:///a.sock\n",
    kubeadm_flags.FILE: 'KUBELET_KUBEADM_ARGS="--node-ip=10.0.0.1"\n',
}
STOCK = "--container-runtime-endpoint=unix:///a.sock --pod-infra-container-image=a --node-ip=1"


@pytest.mark.parametrize(("own", "lost"), [("", ""), ("-v=4 --token s3cr3t", "--token, -v from")])
def test_dropped_flags_of_the_running_kubelet_are_named(
    tmp_path: Path, own: str, lost: str
) -> None:
    script = leftovers.SCRIPT.replace('"$backup"', "backup")  # in place of the one in /etc
    for name in ("backup", "config", "flags", "log"):
        (tmp_path / name).write_text(f"Backing up kubelet config file to {BACKUP}\n")
    output = subprocess.check_output(
        ["sh", "-c", f"systemctl() {{ echo MainPID=$$; }}{script}", "sh", "log", "config", "flags"],
        cwd=tmp_path,
        env=os.environ | {"KUBELET_KUBEADM_ARGS": f"{STOCK} {own}"},
        text=True,
    )
    found = leftovers.parse(output)
    assert found == leftovers.Evidence(BACKUP, True, True, f"{STOCK} {own}\n")
    loss = leftovers.possible_loss(found, FILES, "maxPods: 9\n")
    assert (lost in loss, bool(loss), "s3cr3t" in loss) == (True, bool(lost), False)


def test_each_partial_write_is_completed_with_the_operators_edits() -> None:
    def content(size: int, value: str, **own: str) -> dict[str, dict[str, str]]:
        return {"data": {f"key{n}": value for n in range(size)} | own}

    sizes = {"a": 1, "b": 2, "c": 5}
    old, new = ({name: content(n, side) for name, n in sizes.items()} for side in ("old", "new"))
    for sides in product(("old", "new"), repeat=len(sizes)):
        live = {n: content(sizes[n], side, own="1") for n, side in zip(sizes, sides, strict=True)}
        base = closest([old, new], live)
        for name, size in sizes.items():
            result = upgraded(name, base[name], live[name], new[name])
            assert result == (content(size, "new", own="1"), []), sides
