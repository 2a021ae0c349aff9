"""The last way back: a snapshot of etcd put back, as commands for a person.

pawl does not do it by itself. All members and API servers are down together meanwhile, which its
invariants forbid, and everything written since is lost: whoever decides that should see each
command.

    lay       the snapshot is restored beside the data of each member, while all still runs
    stop      no API server may write, and no member run
    put       the data of now is moved aside, never deleted, and the restored data takes its place
    choose    the binaries of that time
    start     all members together, then the control plane; whoever has caches starts anew

Each order finds its work done when it is given again, so a script that broke off is run again.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec

from pawl.model.actions import AddControlPlane, SwapApiServer
from pawl.model.backup import Kept
from pawl.model.errors import Refused
from pawl.model.facts import marks
from pawl.model.facts.cluster import ClusterState, EtcdMember
from pawl.model.plan import Plan
from pawl.model.settings import openssh
from pawl.model.settings.config import Config
from pawl.model.version import Minor
from pawl.planning.api_stops import API_SERVER
from pawl.planning.ways_back import pods
from pawl.planning.ways_back.steps import Restored

HAS_ETCDUTL = Minor(3, 5)
"""Before it, `etcdctl` restores (etcd's CHANGELOG-3.5)."""
BUMP = "1000000000"
"""Revisions go on so much higher, and all before count as compacted: a client that has seen the
future does not mistake the past for it (etcd-io/etcd#16029; the figure is that of etcd's own
recovery guide, enough for a week of 1,500 writes a second)."""
PUT = (
    'test -e "$2" || mv -T -- "$1/member" "$2"; '
    'test -e "$1/member" || mv -T -- "$3/member" "$1/member"'
)
"""Move the data of $1 to $2 and what was restored in $3 to $1; done already, it does nothing."""

PLACE = 'cp -- "$1" "$2.pawl"; chmod 0755 "$2.pawl"; mv -f -- "$2.pawl" "$2"'
"""Put the program $1 in the place of the plain file $2, which may run."""


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """One thing to do on one host, in the order of the list."""

    host: str
    do: Literal["lay", "stop", "put", "choose", "start"]
    component: str = "etcd"
    version: str = ""


def restored(plan: Plan, state: ClusterState, made: Kept) -> Restored:
    """Return which version of each component runs where once this backup is put back: etcd's of
    then, and for a control plane that serves a newer minor since, the one before it."""
    found = {("etcd", m.host): made.backup.etcd for m in state.members}
    hop = f"{made.backup.step.rpartition('/')[0]}/"
    before = {
        marks.base(_host(step.action)): step.action.source
        for step in plan.steps
        if step.id.startswith(hop) and isinstance(step.action, SwapApiServer | AddControlPlane)
    }
    for server in state.api_servers:  # it may be the successor of that machine by now
        if source := before.get(marks.base(server.host)):
            beside = [c.component for c in state.controllers if c.host == server.host]
            found |= {(c, server.host): source for c in (API_SERVER, *beside)}
    return found


def _host(action: SwapApiServer | AddControlPlane) -> str:
    return action.host if isinstance(action, SwapApiServer) else action.machine


def orders(state: ClusterState, versions: Restored) -> tuple[Order, ...]:
    """Return what is to be done, in this order. Raises `Refused` where it cannot be told."""
    members = sorted(m.host for m in state.members)
    servers = sorted(a.host for a in state.api_servers)
    etcd = versions["etcd", members[0]]
    found = [Order(host=h, do="lay", version=etcd) for h in members]
    found += [Order(host=h, do="stop", component=API_SERVER) for h in servers]
    found += [Order(host=h, do="stop") for h in members]
    found += [Order(host=h, do="put", version=etcd) for h in members]
    found += [
        Order(host=host, do="choose", component=component, version=version)
        for (component, host), version in versions.items()
    ]
    found += [Order(host=h, do="start") for h in members]
    found += [Order(host=h, do="start", component=API_SERVER) for h in servers]
    found += [Order(host=c.host, do="start", component=c.component) for c in state.controllers]
    for node in state.nodes:
        parts = ("kubelet", "kube-proxy") if node.kube_proxy else ("kubelet",)
        found += [Order(host=node.host or node.name, do="start", component=c) for c in parts]
    return tuple(found)


TITLES = {
    "lay": "The snapshot is restored beside the data of each member. Nothing stops yet.",
    "stop": "The API goes away, then etcd.",
    "put": "The data of now is moved aside, and what was restored takes its place.",
    "choose": "The binaries of then.",
    "start": "etcd, the control plane, and whoever has caches of what never was.",
}


def script(state: ClusterState, config: Config, made: Kept, versions: Restored) -> str:
    """Return the orders as a shell script for this machine, with the real names and paths."""
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(made.at))
    file = made.backup.path
    whose = " ".join(f"{made.run} made at {stamp} (step {made.backup.step})".split())
    lines = [
        "#!/bin/sh",
        f"# Puts back the snapshot that {whose}.",
        "# All that was written since is lost, and the API is away for some minutes.",
        "# Read it, see to it that nobody else works on the cluster, then run it as a file. If it",
        "# breaks off, fix the cause and run the same file again: what is done stays done.",
        "set -eu",
        f'on() {{ {shlex.join(openssh.command(config.ssh))} "$@"; }}',
        f"echo {shlex.quote(f'{made.backup.sha256}  {file}')} | sha256sum --check --quiet",
    ]
    title = ""
    for order in orders(state, versions):
        if order.do != title:
            title = order.do
            lines += ["", f"# {TITLES[title]}"]
        host = state.host(order.host)
        if host is None:
            raise Refused([f"host {order.host} is not known: bring it back first."])
        where = f"{config.ssh.user}@{host.address}"
        for argv in _commands(order, state, config, stamp):
            sudo = [] if config.ssh.user == "root" else ["sudo", "-n", "--"]
            given = f" <{shlex.quote(file)}" if "/dev/stdin" in argv else " </dev/null"
            lines.append(shlex.join(["on", where, shlex.join([*sudo, *argv])]) + given)
    return "\n".join(
        [*lines, "", "echo 'It is put back. Look at the cluster, then make a new plan.'", ""]
    )


def _commands(
    order: Order, state: ClusterState, config: Config, stamp: str
) -> Iterator[Sequence[str]]:
    """Yield the commands of an order, each as its argument list."""
    if state.installed(order.host, order.component).pod and order.do in ("stop", "choose", "start"):
        yield pods.command(order.do, order.component, order.version, config.layout)
        return
    unit = config.layout.unit_of(order.component)
    root = f"{config.layout.root}/{order.component}"
    match order.do:
        case "stop":
            yield ["systemctl", "stop", unit]
        case "start":
            yield ["systemctl", "--no-block", "restart", unit]
        case "choose" if file := config.layout.program_of(order.component):
            yield ["sh", "-ec", PLACE, "sh", f"{root}/{order.version}/{order.component}", file]
        case "choose":
            yield ["ln", "-sfn", order.version, f"{root}/current"]
        case "lay" | "put":
            data = _data(order.host, state, config)
            laid, snapshot = f"{data}/pawl-restored-{stamp}", f"{data}/pawl-{stamp}.db"
            if order.do == "put":
                yield ["sh", "-c", PUT, "sh", data, f"{data}/before-{stamp}", laid]
                yield ["rm", "-rf", laid, snapshot]
                return
            yield ["install", "-m", "0600", "/dev/stdin", snapshot]
            yield ["rm", "-rf", laid]
            yield [*_restore(root, order.version), snapshot, "--data-dir", laid, *_as(order, state)]
            yield ["chown", "-R", f"--reference={data}", laid]


def _restore(root: str, version: str) -> list[str]:
    tool = f"{root}/{version}/"
    old = ["env", "ETCDCTL_API=3", f"{tool}etcdctl"]
    return [
        *([f"{tool}etcdutl"] if Minor.parse(version) >= HAS_ETCDUTL else old),
        "snapshot",
        "restore",
    ]


def _data(host: str, state: ClusterState, config: Config) -> str:
    """Return the member's data directory. Raises `Refused` where its log lies elsewhere."""
    in_use = state.installed(host, "etcd").etcd_settings
    if in_use.value("--wal-dir"):
        raise Refused(
            [
                f"etcd on {host} keeps its log in a directory of its own (--wal-dir): put the "
                "snapshot back by hand, as docs/safety.md has it, with --wal-dir for each member."
            ]
        )
    return in_use.data_dir or in_use.value("--data-dir") or config.etcd.data_dir


def _as(order: Order, state: ClusterState) -> list[str]:
    """Return the flags by which a member is restored as itself, among all members."""
    me = next(m for m in state.members if m.host == order.host)
    everybody = ",".join(f"{m.name}={u}" for m in state.members for u in _peers(m))
    return [
        f"--name={me.name}",
        f"--initial-cluster={everybody}",
        f"--initial-advertise-peer-urls={','.join(_peers(me))}",
        f"--bump-revision={BUMP}",
        "--mark-compacted",
    ]


def _peers(member: EtcdMember) -> tuple[str, ...]:
    if not member.peer_urls:
        raise Refused([f"the peer URLs of etcd member {member.name} are not known."])
    return member.peer_urls
