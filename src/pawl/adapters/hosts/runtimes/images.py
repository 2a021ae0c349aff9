"""A host's container images: their programs as files, and whether a name still means what it did.

A manifest names its image by a tag. Kubelets remove images that nothing uses where a disk is full,
and whoever pulls a tag again may get another image. So the ID of the image, a hash that covers its
layers, is kept beside the programs that were taken out and compared, and is compared itself before
a pod starts.

A digest in the manifest would bind the kubelet too. But images that were imported have none, and
people, kubeadm and other tools read the release from the tag.
"""

from __future__ import annotations

from collections.abc import Iterable
from importlib import resources

from pawl.adapters.hosts import hashing
from pawl.adapters.hosts.runtimes.pods import ENDPOINT
from pawl.adapters.hosts.ssh import SshHosts
from pawl.model.errors import StepFailed
from pawl.model.facts.images import (
    FROZEN_REGISTRY,
    REGISTRY,
    in_registry,
    is_image_name,
    registry_of,
)

LIST_SECONDS = 60.0
IDENTITY = f"""\
{ENDPOINT}identity() {{ # IMAGE: its ID; fails where the host has none of that name
	crictl inspecti --output go-template --template '{{{{.status.id}}}}' "$1" 2>/dev/null
}}
"""
RECORD = ".image"
"""Beside the programs of an image: the ID that it had."""
EXTRACT = (
    IDENTITY
    + hashing.WRITE
    + resources.files("pawl.adapters.hosts").joinpath("extract.sh").read_text()
)
PULL = IDENTITY + resources.files("pawl.adapters.hosts").joinpath("pull.sh").read_text()
COMPARE = f"""\
{IDENTITY}set -e
[ -s "$2/{RECORD}" ] || exit 0
identity "$1" >/dev/null || [ -z "$3" ] || crictl pull "$1" >/dev/null
[ "$(identity "$1")" = "$(cat -- "$2/{RECORD}")" ] && echo same || echo other
"""


async def extract(
    hosts: SshHosts,
    host: str,
    image: str,
    component: str,
    directory: str,
    programs: Iterable[str],
    seconds: float,
    *,
    pull: bool,
) -> list[str]:
    """Write an image's programs into a new directory of the host; return those that it lacks. It is
    pulled where the host has none of that name, or where `pull` says so. Raises `StepFailed`
    unless the program `component` is among them, and the image has no other of that name."""
    given = [image, component, directory, "pull" if pull else "", *programs]
    order = ["/bin/sh", "-c", EXTRACT, "sh", *given]
    return (await hosts.run(host, order, seconds=seconds)).split()


async def preferred_name(hosts: SshHosts, host: str, image: str) -> str:
    """Return the name under which the host should run an image of the Kubernetes project.

    Images are pulled from the current registry. The name in the frozen registry is used only if
    the host has the image under that name alone, so that a rollback needs no pull.
    """
    if registry_of(image) not in (REGISTRY, FROZEN_REGISTRY):
        return image
    current, frozen = in_registry(image, REGISTRY), in_registry(image, FROZEN_REGISTRY)
    script = f'{IDENTITY}! identity "$2" >/dev/null || identity "$1" >/dev/null || echo frozen'
    found = await hosts.ask(host, ["/bin/sh", "-c", script, "sh", current, frozen])
    return frozen if found.strip() == "frozen" else current


async def same(hosts: SshHosts, host: str, image: str, directory: str) -> bool | None:
    """Return whether the name still means the image whose programs lie in `directory`; None where
    they came from none. Reads only."""
    said = await hosts.ask(host, ["/bin/sh", "-c", COMPARE, "sh", image, directory, ""])
    return said.strip() == "same" if said.strip() else None


async def demand_same(
    hosts: SshHosts, host: str, image: str, directory: str, seconds: float
) -> None:
    """Raise `StepFailed` unless a pod would start from the image whose programs lie in `directory`,
    or they came from none. One that was removed is pulled."""
    order = ["/bin/sh", "-c", COMPARE, "sh", image, directory, "pull"]
    try:
        said = await hosts.run(host, order, seconds=seconds)
    except StepFailed as error:
        raise StepFailed(
            f"{image} was removed from {host} since it was staged, as kubelets do with unused "
            f"images on a full disk, and cannot be pulled: {error}. Bring it there, then: pawl "
            "resume."
        ) from error
    if said.strip() == "other":
        raise StepFailed(
            f"{image} on {host} is not the image any more whose programs were compared with the "
            "plan: somebody has given its name to another. Find out who, then: pawl resume."
        )


async def pull(hosts: SshHosts, host: str, image: str, seconds: float) -> None:
    """Pull an image unless the host has it. Raises `StepFailed` if it cannot be pulled."""
    try:
        await hosts.run(host, ["/bin/sh", "-c", PULL, "sh", image], seconds=seconds)
    except StepFailed as error:
        raise StepFailed(
            f"cannot pull {image} on {host}: {error}. Push the image to that registry or load it "
            "on the node, then run `pawl resume`."
        ) from error


async def list_with_kubeadm(hosts: SshHosts, host: str, kubeadm: str, config: str) -> list[str]:
    """Return the images that the kubeadm binary at the given path lists for a configuration.

    The configuration may contain secrets, so it is passed on standard input. `cat` provides a
    pipe, because /dev/stdin cannot be opened if it is a socket.
    """
    argv = ["/bin/sh", "-c", 'cat | "$1" config images list --config /dev/stdin', "sh", kubeadm]
    ran = await hosts.connections.run(host, argv, timeout=LIST_SECONDS, stdin=config)
    listed = ran.out.split()
    if ran.code != 0 or not listed or not all(map(is_image_name, listed)):
        raise StepFailed(
            f"`kubeadm config images list` failed on {host}: {ran.said or 'unexpected output'}. "
            "Check the kubeadm-config ConfigMap, then run `pawl resume`."
        )
    return listed
