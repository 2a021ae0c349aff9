"""What pawl does on a host, as verbs of the field rather than shell commands.

`Hosts` is the same for every host; `Runtime` is how components run there, and takes their names
("etcd", "kubelet"). Only its adapter knows what a component is to the host: a systemd unit, say.

Every verb that changes something carries the `epoch` of the pawl process: the host keeps the
highest epoch that it has seen and refuses a lower one (`Fenced`), atomically with the change, so
that a paused or duplicated process can do nothing more. All verbs are idempotent: repeated, they
find their work done.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Literal, Protocol

import msgspec

from pawl.model.facts.cluster import Sums


class StagedFile(msgspec.Struct, frozen=True, kw_only=True):
    """A file that is to lie on a host. `path` is a verified copy here, None where the host has the
    right one already."""

    name: str
    path: Path | None
    sha256: str


class Release(msgspec.Struct, frozen=True, kw_only=True):
    """One version of a component as it is to lie on a host; `files` by their SHA-256."""

    component: str
    version: str
    files: Sums


class Left(msgspec.Struct, frozen=True, kw_only=True):
    """What a pawl process has taken out of service for a while, and nobody has put back since: a
    component that it has stopped (`version` is what ran), or a server that it has drained in the
    load balancer on this host. `epoch` is that process's."""

    what: Literal["stopped", "drained"]
    name: str
    epoch: int
    version: str = ""


PlanStatus = Literal["running", "ended"]


class Hosts(Protocol):
    async def claim(self, host: str, epoch: int) -> tuple[Left, ...]:
        """Make `epoch` the host's, and return what pawl processes have left out of service there.

        Raises `Fenced` if the host has accepted a higher epoch."""
        ...

    async def record_plan(self, host: str, digest: str, status: PlanStatus, epoch: int) -> None:
        """Record the status of a verified plan in a file that only root can write."""
        ...

    async def plan_status(self, host: str, digest: str) -> PlanStatus | None:
        """Return the status that `record_plan` last wrote, or None. Reads only."""
        ...

    async def listens(self, host: str, port: int) -> bool | None:
        """Return whether a process listens on the TCP port; None if unknown. Reads only."""
        ...

    async def uptime(self, host: str) -> float:
        """Return the seconds since the host's boot, by its own clock. Reads only."""
        ...

    async def component_log(self, host: str, component: str) -> str:
        """Return the last few hundred lines of a component's log, unredacted; "" if it has none."""
        ...

    async def installing(self, host: str) -> str:
        """Return the name of a program that installs packages there now, so that no other one can;
        "" for none. Reads only."""
        ...

    async def restore_snapshot(
        self, host: str, snapshot: Path, expected_revision: int, epoch: int, tools: Collection[str]
    ) -> str:
        """Restore `snapshot` into a throw-away directory with an etcdutl of the host, count keys,
        remove the directory. `tools`: the SHA-256 that this etcdutl may have. Returns a sentence
        with what was found. Raises `StepFailed`."""
        ...


Delivery = Literal["files", "file", "image", "packages"]
"""`files`: programs that pawl uploads. `file`: so too, but what runs is a plain file elsewhere, and
lies beside them only once it was staged or replaced. `image`: the host pulls it, so `stage` needs
the sums of the programs in it alone. `packages`: pawl uploads them, and the host installs them in
place of the old ones, which it does not keep."""


KubeadmPart = Literal["apply", "node", "kube-proxy", "coredns"]


class Kubeadm(Protocol):
    async def upgrade(self, host: str, part: KubeadmPart, release: Release, epoch: int) -> None:
        """Run `kubeadm upgrade` of a release that lies on the host: it writes the cluster's
        configuration and the host's ("apply", once in a cluster), the host's alone ("node"), or one
        add-on. Manifests of static pods and certificates stay as they are. Raises `StepFailed` with
        what it said last."""
        ...

    async def list_images(self, host: str, version: str, config: str) -> list[str]:
        """Return the images that the staged kubeadm of `version` lists.

        `config` is the cluster's ClusterConfiguration as YAML. Raises `StepFailed`.
        """
        ...

    async def pull_image(self, host: str, image: str) -> None:
        """Pull an image unless the host already has it. Raises `StepFailed`."""
        ...

    async def renew(self, host: str, epoch: int) -> None:
        """Have the kubeadm that is installed there renew every certificate that it has made for the
        host; nothing is restarted. Raises `StepFailed` with what it said last."""
        ...


class Runtime(Protocol):
    def comes_as(self, component: str) -> Delivery:
        """Return how a release of the component gets onto a host."""
        ...

    async def stage(
        self, host: str, component: str, version: str, files: Sequence[StagedFile], epoch: int
    ) -> None:
        """Upload beside the running version, verify each checksum on the host, then rename in. What
        lies there already is compared, and not sent again."""
        ...

    async def sums(self, host: str, component: str, version: str) -> Sums:
        """Return the SHA-256 of each file of a version on the host; {} if it has none.

        The files are hashed now. Reads only.
        """
        ...

    async def has_image(self, host: str, component: str, version: str) -> bool:
        """Return whether the host still has the image that a version was staged from, by the same
        name. A kubelet may have removed it, or somebody pulled another. True for what comes
        otherwise. Reads only."""
        ...

    async def program(self, host: str, component: str) -> str:
        """Return the SHA-256 of the program that runs; "" if the component does not run.

        The file on disk may differ by now. Reads only.
        """
        ...

    async def accepts_flags(
        self, host: str, component: str, version: str, flags: Sequence[str]
    ) -> tuple[str, ...]:
        """Ask the staged binary itself; returns its complaints, one sentence each (read only)."""
        ...

    async def switch(self, host: str, release: Release, epoch: int) -> None:
        """Compare the release's files there, and make it what a start runs, atomically.
        `StepFailed` where a file is another or missing."""
        ...

    async def set_flags(
        self, host: str, component: str, flags: Sequence[str], epoch: int, grace: int = 0
    ) -> None:
        """Replace the flags that a start takes, atomically, and nothing beside them. `grace`: the
        terminationGracePeriodSeconds of a static pod whose manifest has none; 0 sets none."""
        ...

    async def stop(
        self,
        host: str,
        component: str,
        timeout: float,
        epoch: int,
        *,
        back_to: Release | None = None,
        since: float | None = None,
    ) -> None:
        """Send SIGTERM and wait until it has ended. Never SIGKILL; raises `Temporary` late.

        `back_to` is what is to run again if this process never starts it (`revive`); None: it is
        stopped for good. `since` is the host's `Hosts.uptime` from before the others were looked
        at: an order that gets its turn more than `timeouts.check_ttl` later is refused
        (`Temporary`), because by then they may be down. So no two machines' clocks are compared.
        """
        ...

    async def start(self, host: str, component: str, epoch: int) -> None:
        """Start it and return when its process is there; health is for the caller to observe."""
        ...

    async def revive(self, host: str, component: str, epoch: int) -> None:
        """Start what was left stopped, with the version of `back_to` and the flags that it had
        when it was stopped. Nothing where somebody has started it since."""
        ...
