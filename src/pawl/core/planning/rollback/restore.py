"""The procedure that restores an etcd snapshot on every member.

`pawl etcd restore` and `pawl rollback` run these commands:

    prepare   restore the snapshot next to each member's data, while the cluster still runs
    stop      stop the controllers that are systemd units, the API servers, and then etcd
    activate  move the current data aside and the restored data into its place
    select    for a rollback, select the binaries that ran when the snapshot was taken
    start     start etcd
    verify    check that every member serves the restored data
    start     start the control plane, and restart the components that cache API objects

Every command is safe to repeat, and a new restore can start wherever an earlier one stopped.
Reference: https://etcd.io/docs/v3.6/op-guide/recovery/
"""

import hashlib
import posixpath
import time
from collections.abc import Iterator, Mapping, Sequence
from importlib import resources
from typing import Literal

import msgspec

from pawl.core.model.actions import UpgradeApiServer
from pawl.core.model.errors import Refused
from pawl.core.model.events import BackupRecord
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import Plan
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor, Version
from pawl.core.planning.api_server_stops import API_SERVER
from pawl.core.planning.draft import Draft
from pawl.core.planning.hops import hop_of
from pawl.core.planning.rollback import pods

RestoredVersions = Mapping[tuple[str, str], str]
"""The version that each component on each host runs after an etcd snapshot restore."""

_ADD_HOST = "Add the host under `hosts`."
MEMBER_SCRIPT = resources.files("pawl.core.planning.rollback").joinpath("restore.sh").read_text()
BUMP = 1_000_000_000
"""The amount that is added to etcd's revision in a snapshot restore, so that clients discard their
caches (etcd-io/etcd#16029). The number is from etcd's recovery guide: a week of 1,500 writes per
second."""
BUMP_SINCE = {Minor(3, 4): Version.parse("3.4.28"), Minor(3, 5): Version.parse("3.5.10")}
"""The first etcd releases whose snapshot restore supports `--bump-revision` (etcd's CHANGELOG-3.4
and CHANGELOG-3.5)."""
DISARM = 'rm -f -- "$1.disk"; test ! -e "$1" || flock "${1%/*}/lock" rm -f -- "$1"'
"""A shell script that disarms the watchdog of an interrupted upgrade (see guard.sh), which would
otherwise start components during the restore. It waits for a recovery that is in progress."""
UPLOAD = 'umask 077; dd bs=1M iflag=fullblock oflag=dsync status=none of="$1"'
"""A script that writes an uploaded snapshot to the file $1. It flushes each block, because one
large flush would stall an etcd member on the same disk."""
PLACE = (
    '[ -e "$1/${2##*/}" ] || { "$2" --version | tr -d v | grep -qFw -- "${1##*/}" && exit; '
    'echo "$1/${2##*/} does not exist" >&2; exit 1; }; '
    'for file in "$1"/*; do to=${2%/*}/${file##*/}; [ -e "$to" ] || [ "$to" = "$2" ] || continue; '
    'cp -- "$file" "$to.pawl"; chmod 0755 "$to.pawl"; mv -f -- "$to.pawl" "$to"; done'
)
"""A script that atomically replaces the binary $2, and tools such as etcdutl next to it, with the
files in the version directory $1. A binary that was never upgraded has no such directory."""


class RestoreStep(msgspec.Struct, frozen=True, kw_only=True):
    """One step of the etcd snapshot restore procedure on one host."""

    host: str
    operation: Literal["prepare", "stop", "activate", "select", "start", "verify"]
    component: str = "etcd"
    version: str = ""


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd member to restore from a snapshot. Its paths refer to the host's file system.
    `wal_dir` is empty if the write-ahead log is inside `member_dir`."""

    host: str
    name: str
    peer_urls: tuple[str, ...]
    member_dir: str
    wal_dir: str = ""


class Restore(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of one etcd snapshot restore.

    Attributes:
        sha256: The checksum of the snapshot.
        size: The size of the snapshot in bytes.
        at: The Unix time that identifies this restore.
        bump: The number to add to the snapshot's revision.
        members: The members of the restored cluster.
    """

    sha256: str
    size: int
    at: float
    bump: int
    members: tuple[Member, ...]

    @property
    def stamp(self) -> str:
        """Return the time of the etcd restore, formatted for use in directory names."""
        return time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(self.at))

    @property
    def token(self) -> str:
        """Return the cluster token, from which etcd derives the restored members' IDs."""
        return f"pawl-{self.stamp}"


class Command(msgspec.Struct, frozen=True, kw_only=True):
    """A command to run as root on a host during an etcd restore. Its standard input is the
    snapshot, the script `MEMBER_SCRIPT`, or empty."""

    argv: Sequence[str]
    stdin: Literal["snapshot", "script", ""] = ""


def versions_after_restore(
    plan: Plan, state: ClusterState, snapshot: BackupRecord
) -> RestoredVersions:
    """Return the version that each component on each host must run after this etcd snapshot is
    restored.

    etcd returns to the version that took the snapshot. Control plane components return to the
    version that they ran before the snapshot's hop.
    """
    versions = {("etcd", m.host): snapshot.backup.etcd for m in state.members}
    hop = hop_of(plan, snapshot.backup.step)
    first_upgrades: dict[str, UpgradeApiServer] = {}
    for step in hop.steps:
        if isinstance(step.action, UpgradeApiServer):
            first_upgrades.setdefault(step.action.host, step.action)
    for server in state.api_servers:
        upgrade = first_upgrades.get(server.host)
        if upgrade is None or not (source := upgrade.source):
            continue
        selected = state.installed(server.host, API_SERVER).selected_version
        if upgrade.target == hop.release or selected not in ("", source):
            controllers = [c.component for c in state.controllers if c.host == server.host]
            versions |= {(c, server.host): source for c in (API_SERVER, *controllers)}
    return versions


def stage_restored_versions(draft: Draft, versions: RestoredVersions) -> None:
    """Add the steps that stage the binaries that will run after a restore."""
    for (component, host), version in versions.items():
        facts = draft.state.host(host)
        if facts is None or facts.group or facts.component(component).selected_version == version:
            continue  # The host is replaced, or already has this version.
        draft.stage(
            "etcd" if component == "etcd" else "control-plane",
            host,
            component,
            version,
            "Stages the binary that will run after the snapshot is restored.",
            step_id=f"restore/stage/{component}/{host}",
        )


def bump_for(version: str, snapshot_revision: int, current_revision: int | None) -> int:
    """Return the amount by which to increase etcd's revision during a snapshot restore, or 0 if
    this etcd release does not support that.

    The restored revision exceeds the current one, which an earlier restore may have raised.
    """
    release = Version.parse(version)
    if release < BUMP_SINCE.get(release.minor_line, release):
        return 0
    return BUMP + max(0, (current_revision or 0) - snapshot_revision)


def revision_warnings(bump: int, snapshot_revision: int, current_revision: int | None) -> list[str]:
    """Return a warning unless the restored revision exceeds every revision that clients have seen.

    A current revision below the snapshot's means that etcd started on empty or old data.
    """
    if not bump:
        cause = "This etcd release cannot raise the revision in a restore"
    elif current_revision is None or current_revision < snapshot_revision:
        cause = "The last revision that etcd served is unknown"
    else:
        return []
    return [
        f"{cause}, so watches may miss writes. After the restore, restart every operator and "
        "controller that runs in the cluster."
    ]


def member_id(peer_urls: Sequence[str], token: str) -> int:
    """Return the member ID that etcd assigns in a snapshot restore, given the cluster token and the
    member's peer URLs.

    Source: etcd, server/etcdserver/api/membership/member.go, `computeMemberID`.
    """
    digest = hashlib.sha1("".join([*sorted(peer_urls), token]).encode(), usedforsecurity=False)
    return int.from_bytes(digest.digest()[:8])


def members_of(
    state: ClusterState, config: Config, earlier: Sequence[Member] = ()
) -> tuple[Member, ...]:
    """Return the etcd members to restore. They are taken from etcd's member list or, if etcd has
    lost quorum, from each member's configuration.

    `earlier` has the members of an interrupted restore. If one of their hosts has been removed
    from pawl.yaml, it is omitted even if etcd still lists it.

    Raises:
        Refused: A member's host, identity or storage is unknown or unsupported.
    """
    removed = {m.peer_urls for m in earlier if state.host(m.host) is None}
    listed = [m for m in state.members if m.peer_urls not in removed]
    if unknown := [m.name for m in listed if state.host(m.host) is None]:
        raise Refused(
            [
                f"{Code.NO_ROLLBACK} etcd member {name} runs on no host in pawl.yaml. {_ADD_HOST} "
                "If it is permanently gone, remove the member with `etcdctl member remove`."
                for name in unknown
            ]
        )
    hosts = {m.host for m in listed} | {h.name for h in state.hosts if "etcd" in h.roles}
    urls = {m.host: m.peer_urls for m in earlier}
    return tuple(_member(host, state, config, urls.get(host, ())) for host in sorted(hosts))


def _member(
    host: str, state: ClusterState, config: Config, earlier_urls: tuple[str, ...]
) -> Member:
    installed, listed = state.installed(host, "etcd"), state.member(host)
    settings = installed.etcd_settings
    member_dir, wal_dir = settings.member_dir, settings.wal_dir
    if not member_dir and not settings.error and not (installed.pod and installed.settings):
        member_dir = f"{settings.value('--data-dir') or config.etcd_data_dir}/member"
        wal_dir = wal_dir or settings.value("--wal-dir") or f"{member_dir}/wal"
    name = listed.name if listed else settings.value("--name") or "default"
    advertised = settings.value("--initial-advertise-peer-urls").split(",")
    peer_urls = listed.peer_urls if listed else tuple(filter(None, advertised)) or earlier_urls
    separate = wal_dir != f"{member_dir}/wal"
    problem = None
    if not member_dir.startswith("/") or not wal_dir.startswith("/"):
        problem = settings.error or "its data is not in a known directory of the host"
    elif settings.snap_dir not in ("", f"{member_dir}/snap"):
        problem = f"its database is mounted separately, from {settings.snap_dir}"
    elif separate and posixpath.commonpath([member_dir, wal_dir]) in (member_dir, wal_dir):
        problem = f"its WAL directory {wal_dir} overlaps {member_dir}"
    elif not peer_urls:
        problem = "its peer URLs are unknown; set --initial-advertise-peer-urls"
    if problem:
        raise Refused(
            [
                f"{Code.NO_ROLLBACK} pawl cannot restore etcd on {host}: {problem}. Correct the "
                "member's settings, or restore it manually with `etcdutl snapshot restore`."
            ]
        )
    return Member(
        host=host,
        name=name,
        peer_urls=peer_urls,
        member_dir=member_dir,
        wal_dir=wal_dir if separate else "",
    )


def restore_steps(
    state: ClusterState, versions: RestoredVersions, members: Sequence[str] = ()
) -> tuple[RestoreStep, ...]:
    """Return the steps of an etcd snapshot restore.

    Args:
        state: The cluster. Its API may be down.
        versions: The binaries to select, by component and host. Empty to keep the current ones.
        members: The hosts of the etcd members; by default those in etcd's member list.
    """
    members = members or sorted(m.host for m in state.members)
    servers = sorted(a.host for a in state.api_servers)
    etcd = versions.get(("etcd", members[0]), "")
    steps = [RestoreStep(host=h, operation="prepare", version=etcd) for h in members]
    # A controller exits without its API server. If its unit has Wants=kube-apiserver.service, its
    # automatic restart would start the API server during the restore.
    steps += [
        RestoreStep(host=c.host, operation="stop", component=c.component)
        for c in state.controllers
        if not state.installed(c.host, c.component).pod
    ]
    steps += [RestoreStep(host=h, operation="stop", component=API_SERVER) for h in servers]
    steps += [RestoreStep(host=h, operation="stop") for h in members]
    steps += [RestoreStep(host=h, operation="activate", version=etcd) for h in members]
    steps += [
        RestoreStep(host=host, operation="select", component=component, version=version)
        for (component, host), version in versions.items()
    ]
    steps += [RestoreStep(host=h, operation="start") for h in members]
    steps += [RestoreStep(host=members[0], operation="verify")]
    steps += [RestoreStep(host=h, operation="start", component=API_SERVER) for h in servers]
    steps += [
        RestoreStep(host=c.host, operation="start", component=c.component)
        for c in state.controllers
    ]
    nodes = {n.host or n.name: bool(n.kube_proxy) for n in state.nodes} or {
        h.name: h.component("kube-proxy").up for h in state.hosts if h.component("kubelet").up
    }
    for host, has_proxy in nodes.items():
        if (found := state.host(host)) and not found.ssh:
            continue  # See `group_reminders`.
        parts = ("kubelet", "kube-proxy") if has_proxy else ("kubelet",)
        steps += [RestoreStep(host=host, operation="start", component=c) for c in parts]
    return tuple(steps)


def describe(order: RestoreStep) -> str:
    """Return the progress message for one step of an etcd snapshot restore."""
    return {
        "prepare": f"Restoring the snapshot next to the current data on {order.host}",
        "stop": f"Stopping {order.component} on {order.host}",
        "activate": f"Moving the old data aside and activating the restored data on {order.host}",
        "select": f"Selecting {order.component} {order.version} on {order.host}",
        "start": f"Starting {order.component} on {order.host}",
        "verify": "Verifying the restored revision on every member",
    }[order.operation]


def commands(
    order: RestoreStep, restore: Restore, config: Config, tools: str = ""
) -> Iterator[Command]:
    """Yield the commands to run on a host for one step of an etcd snapshot restore. The "verify"
    step has none, because it runs on the operator's workstation.

    `tools` is the host's directory with etcdutl, which the "prepare" step needs.
    """
    layout = config.layout
    root = f"{layout.root}/{order.component}"
    if order.operation == "stop":
        yield Command(argv=["sh", "-c", DISARM, "sh", f"{layout.epoch_file}.watchdog"])
    match order.operation:
        case "stop" | "select" | "start" if layout.is_pod(order.component):
            yield Command(
                argv=pods.command(order.operation, order.component, order.version, layout)
            )
        case "stop":
            yield Command(argv=["systemctl", "stop", layout.unit_of(order.component)])
        case "start":
            unit = layout.unit_of(order.component)
            # A unit that crashed in a loop has reached its start limit.
            yield Command(argv=["sh", "-c", 'systemctl reset-failed "$1" || :', "sh", unit])
            yield Command(argv=["systemctl", "--no-block", "restart", unit])
        case "select" if file := layout.binary_path(order.component):
            yield Command(argv=["sh", "-ec", PLACE, "sh", f"{root}/{order.version}", file])
        case "select":
            yield Command(argv=["ln", "-sfn", order.version, f"{root}/current"])
        case "prepare" | "activate":
            member = next(m for m in restore.members if m.host == order.host)
            if order.operation == "activate":
                yield member_command("activate", member, restore)
                return
            yield member_command("reserve", member, restore, str(restore.size))
            upload = f"{member.member_dir.rpartition('/')[0]}/pawl-{restore.stamp}.db"
            yield Command(argv=["sh", "-c", UPLOAD, "sh", upload], stdin="snapshot")
            source = [tools, restore.sha256]
            flags = identity_flags(member, restore)
            yield member_command("restore", member, restore, *source, *flags)


def member_command(verb: str, member: Member, restore: Restore, *arguments: str) -> Command:
    """Return the command that runs a verb of restore.sh on a member's host."""
    operands = [restore.stamp, member.member_dir, member.wal_dir]
    return Command(argv=["sh", "-s", "--", verb, *operands, *arguments], stdin="script")


def identity_flags(member: Member, restore: Restore) -> list[str]:
    """Return the flags of `etcdutl snapshot restore` for one member of the restored cluster."""
    cluster = ",".join(f"{m.name}={url}" for m in restore.members for url in m.peer_urls)
    return [
        f"--name={member.name}",
        f"--initial-cluster={cluster}",
        f"--initial-cluster-token={restore.token}",
        f"--initial-advertise-peer-urls={','.join(member.peer_urls)}",
        *([f"--bump-revision={restore.bump}", "--mark-compacted"] if restore.bump else []),
    ]


def group_reminders(state: ClusterState) -> list[str]:
    """Return an instruction for each worker group, whose kubelets a restore cannot restart."""
    groups = sorted({h.group for h in state.hosts if h.group})
    return [
        f"Reboot or replace the machines of {g}, to clear their kubelets' caches." for g in groups
    ]
