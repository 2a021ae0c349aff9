"""Shell commands that control static pods during an etcd snapshot restore (see `restore`).

Moving a manifest out of the kubelet's directory stops the pod, and moving it back starts the pod. A
pod that is still running is restarted by stopping its container. All commands are idempotent.
"""

from importlib import resources
from typing import Literal

from pawl.core.model.settings.layout import RESTORE_MANIFESTS, LayoutConfig


def _one_line(name: str) -> str:
    """Read a shell script that ships with this package and join it into one line."""
    text = resources.files("pawl.core.planning.rollback").joinpath(name).read_text()
    lines = [line.strip() for line in text.splitlines() if not line.lstrip().startswith("#")]
    continued = ("{", "then", "else", "do", "&&", "||")
    return " ".join(line if line.endswith(continued) else f"{line};" for line in lines)[:-1]


ASIDE = RESTORE_MANIFESTS
LIST = _one_line("containers.sh") + "; "
"""Shell functions that list and stop containers. They filter by namespace because any pod may have
a container of the same name, and extend PATH because `sudo` may not find crictl (adapters/hosts).
"""
STOP = LIST + _one_line("stop_pod.sh")
"""A shell script that stops a static pod. It fails if the container runtime does not respond,
because etcd might still be writing. Its argument $4 is the directory where an interrupted upgrade
keeps a stopped pod's manifest."""
CHOOSE = _one_line("set_pod_image.sh")
"""A shell script that changes the image tag in a static pod manifest, keeping the tag's format as
`facts.images.image_of` does. Its temporary file has a name that starts with a dot, because the
kubelet reads every other file in the manifest directory."""
START = LIST + _one_line("start_pod.sh")


def command(
    operation: Literal["stop", "select", "start"],
    component: str,
    version: str,
    layout: LayoutConfig,
) -> list[str]:
    """Return the command line that stops a static pod, changes its image, or starts it."""
    manifest = layout.manifest_of(component)
    arguments = ["sh", manifest, ASIDE, component]
    match operation:
        case "stop":
            return ["sh", "-ec", STOP, *arguments, f"{layout.epoch_file}.stopped/{component}"]
        case "start":
            return ["sh", "-ec", START, *arguments]
        case "select":
            return ["sh", "-ec", CHOOSE, *arguments, version]
