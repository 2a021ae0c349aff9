"""Extract binaries from a host's container images, and detect when a tag refers to a different
image than before.

A manifest refers to its image by tag. The kubelet removes unused images under disk pressure, and
pulling the tag again may return a different image. pawl therefore stores the image ID, a hash that
covers all layers, next to the extracted and verified binaries. It checks the ID again before it
starts a pod.

Pinning a digest in the manifest would also constrain the kubelet. However, imported images have no
digest, and operators, kubeadm and other tools read the version from the tag.
"""

from collections.abc import Iterable
from importlib import resources

from pawl.core.adapters.hosts import hashing, scripts
from pawl.core.adapters.hosts.runtimes.pods import CRICTL_PRELUDE
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.images import (
    FROZEN_REGISTRY,
    REGISTRY,
    in_registry,
    is_image_name,
    registry_of,
)

LIST_SECONDS = 60.0
IDENTITY = CRICTL_PRELUDE + scripts.load("image_id")
EXTRACT = (
    IDENTITY
    + hashing.WRITE
    + resources.files("pawl.core.adapters.hosts").joinpath("extract.sh").read_text()
)
PULL = IDENTITY + resources.files("pawl.core.adapters.hosts").joinpath("pull.sh").read_text()
COMPARE = IDENTITY + scripts.load("compare_image")
LIST = 'cat | "$1" config images list --config /dev/stdin'
RESPONDS = CRICTL_PRELUDE + '[ -z "$cri_client" ] || crictl images -o json >/dev/null'


async def _run(hosts: SshHosts, host: str, argv: list[str], seconds: float) -> str:
    """Run a script. If it fails and the container runtime does not respond, raise `Unreachable`
    instead of `StepFailed`, so that the step is retried."""
    try:
        return await hosts.run(host, argv, seconds=seconds)
    except StepFailed:
        try:
            await hosts.query(host, ["/bin/sh", "-c", RESPONDS, "sh"])
        except StepFailed as error:
            raise Unreachable(f"the container runtime does not respond: {error}") from error
        raise


async def extract(
    hosts: SshHosts,
    host: str,
    image: str,
    component: str,
    directory: str,
    binaries: Iterable[str],
    seconds: float,
    *,
    pull: bool,
) -> list[str]:
    """Extract binaries from an image into a new directory on a host.

    The image is pulled if the host does not have it or if `pull` is true.

    Returns:
        The names of the requested binaries that the image does not contain.

    Raises:
        StepFailed: The image lacks the `component` binary, or has a second file with that name.
    """
    arguments = [image, component, directory, "pull" if pull else "", *binaries]
    argv = ["/bin/sh", "-c", EXTRACT, "sh", *arguments]
    return (await _run(hosts, host, argv, seconds)).split()


async def preferred_name(hosts: SshHosts, host: str, image: str) -> str:
    """Return the reference that a host should use for an official Kubernetes image, in either the
    current registry (registry.k8s.io) or the frozen one (k8s.gcr.io).

    Images are pulled from the current registry. The name in the frozen registry is used only if
    the host has the image under that name alone, so that a rollback needs no pull.
    """
    if registry_of(image) not in (REGISTRY, FROZEN_REGISTRY):
        return image
    current, frozen = in_registry(image, REGISTRY), in_registry(image, FROZEN_REGISTRY)
    script = f'{IDENTITY}! identity "$2" >/dev/null || identity "$1" >/dev/null || echo frozen'
    found = await hosts.query(host, ["/bin/sh", "-c", script, "sh", current, frozen])
    return frozen if found.strip() == "frozen" else current


async def matches_staged(hosts: SshHosts, host: str, image: str, directory: str) -> bool | None:
    """Return whether an image tag still refers to the image that was extracted to `directory`.

    Returns None if the directory was not extracted from an image. Changes nothing on the host.
    """
    output = await hosts.query(host, ["/bin/sh", "-c", COMPARE, "sh", image, directory, ""])
    return output.strip() == "same" if output.strip() else None


async def require_staged(
    hosts: SshHosts, host: str, image: str, directory: str, seconds: float
) -> None:
    """Raise `StepFailed` if an image tag no longer refers to the image extracted to `directory`.

    A removed image is pulled again. The check passes if the directory was not extracted from an
    image.
    """
    argv = ["/bin/sh", "-c", COMPARE, "sh", image, directory, "pull"]
    try:
        output = await _run(hosts, host, argv, seconds)
    except StepFailed as error:
        raise StepFailed(
            f"{image} was removed from {host} after it was staged and cannot be pulled: {error}. "
            "The kubelet removes unused images under disk pressure. Load the image on the host, "
            "then run `pawl run`."
        ) from error
    if output.strip() == "other":
        raise StepFailed(
            f"the tag {image} on {host} now refers to a different image from the one that was "
            "verified against the plan. Find out why the tag changed, then run `pawl run`."
        )


async def pull(hosts: SshHosts, host: str, image: str, seconds: float) -> None:
    """Pull an image unless the host has it. Raises `StepFailed` if it cannot be pulled."""
    try:
        await _run(hosts, host, ["/bin/sh", "-c", PULL, "sh", image], seconds)
    except StepFailed as error:
        raise StepFailed(
            f"cannot pull {image} on {host}: {error}. Push the image to that registry or load it "
            "on the node, then run `pawl run`."
        ) from error


async def list_with_kubeadm(hosts: SshHosts, host: str, kubeadm: str, config: str) -> list[str]:
    """Return the images that the kubeadm binary at the given path lists for a configuration.

    The configuration may contain secrets, so it is passed on standard input. `cat` provides a
    pipe, because /dev/stdin cannot be opened if it is a socket.
    """
    argv = ["/bin/sh", "-c", LIST, "sh", kubeadm]
    ran = await hosts.connections.run(host, argv, timeout=LIST_SECONDS, stdin=config)
    listed = ran.out.split()
    if ran.code != 0 or not listed or not all(map(is_image_name, listed)):
        raise StepFailed(
            f"`kubeadm config images list` failed on {host}: "
            f"{ran.error_line or 'unexpected output'}. "
            "Check the kubeadm-config ConfigMap, then run `pawl run`."
        )
    return listed
