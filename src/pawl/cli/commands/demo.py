"""`pawl demo`: the whole job on a real cluster, as the commands that a person would type.

The demo has no code path of its own: it runs the public commands one after another, each as a child
process, and shows each before it runs. Ctrl-C goes to the command in the foreground, which stops
safely; then the lab is taken down. Running it again at once works.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Annotated, Literal, NamedTuple

from cyclopts import Parameter

from pawl.cli.options import SWITCH
from pawl.lab.store import LabDir, default_root
from pawl.lab.versions import intermediate_releases, resolve
from pawl.model.errors import PawlError


class Kind(NamedTuple):
    """A cluster that the demo can show. `etcd`: the releases that it starts with and goes to."""

    options: tuple[str, ...]
    etcd: tuple[str, str]
    node_strategy: str


KINDS = {
    "kubeadm": Kind(("--layout", "kubeadm"), ("3.6.8", "3.6.14"), "in-place"),
    "systemd": Kind(("--monitoring",), ("3.5.33", "3.6.14"), "replace"),
}


class Stopped(Exception):
    """A child ended with a code other than 0, or a signal asked the demo to end."""

    def __init__(self, code: int) -> None:
        self.code = code


class Narrator:
    """Shows a command, runs it, and remembers how long each took."""

    def __init__(self) -> None:
        self.began = time.monotonic()
        self.child: subprocess.Popen[bytes] | None = None
        self.stopping = False

    def title(self, text: str) -> None:
        elapsed = time.monotonic() - self.began
        print(f"\n=== {int(elapsed) // 60}:{int(elapsed) % 60:02d}  {text}", flush=True)

    def run(
        self, *words: str, program: str = "pawl", may_fail: bool = False, first: bool = False
    ) -> None:
        """Run one command, of pawl or of another program, and print it before. `first`: on these
        processors, as if it had a machine of its own; what it starts here comes first too."""
        print(f"$ {program} {shlex.join(words)}", flush=True)
        command = [sys.executable, "-m", "pawl"] if program == "pawl" else [program]
        self.child = subprocess.Popen([*command, *words], start_new_session=True)
        if first:
            with suppress(OSError):  # a container may not, or Linux does not share by session
                os.setpriority(os.PRIO_PROCESS, self.child.pid, -10)
                Path(f"/proc/{self.child.pid}/autogroup").write_text("-10")
        code = self.child.wait()
        self.child = None
        if self.stopping:
            raise Stopped(130)
        if code and not may_fail:
            raise Stopped(code)

    @contextmanager
    def forwarding_signals(self) -> Iterator[None]:
        """Pass SIGINT and SIGTERM to the child, which stops safely; the demo then cleans up."""

        def forward(_number: int, _frame: object) -> None:
            self.stopping = True
            if self.child is None:
                raise Stopped(130)
            self.child.send_signal(signal.SIGINT)

        before = {s: signal.signal(s, forward) for s in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)


def demo(
    *,
    name: str = "demo",
    layout: Literal["kubeadm", "systemd"] = "kubeadm",
    from_: Annotated[str, Parameter(name="--from")] = "1.36.0",
    to: str = "1.37.0",
    etcd_from: str = "",
    etcd_to: str = "",
    workers: int = 2,
    node_strategy: Literal["replace", "in-place"] | None = None,
    keep: Annotated[bool, SWITCH] = False,
) -> int:
    """Raise a lab, upgrade it one minor under load, print the report, take the lab down.

    For example:

        pawl demo
        pawl demo --keep              # leaves the lab for you to look around
        pawl demo --etcd-to 3.7.0     # on through the next minor of etcd
        pawl demo --layout systemd    # components as units; workers are replaced

    Parameters
    ----------
    name
        The lab's name; several demos may run side by side under different names.
    layout
        How the cluster is laid out: by kubeadm, with static pods and packages, or as plain binaries
        in systemd units, with a Prometheus beside it.
    from_
        The Kubernetes release that the lab starts with.
    to
        The release to go to, one minor up.
    etcd_from
        The etcd release that the lab starts with; kubeadm brings its own.
    etcd_to
        The etcd release to go to; by default one that goes with the layout.
    workers
        How many worker machines.
    node_strategy
        `replace` makes new machines, `in-place` switches the kubelet on the old ones. kubeadm's are
        upgraded in place.
    keep
        Leave the lab running afterwards.
    """
    if os.geteuid() != 0:
        raise PawlError("the demo makes machines and network namespaces: run it as root")
    if layout == "kubeadm" and (etcd_from or node_strategy == "replace"):
        raise PawlError("--layout kubeadm brings its own etcd, and its nodes are upgraded in place")
    kind = KINDS[layout]
    kind = Kind(
        options=(*kind.options, "--workers", str(workers)),
        etcd=(etcd_from or kind.etcd[0], etcd_to or kind.etcd[1]),
        node_strategy=node_strategy or kind.node_strategy,
    )
    narrator = Narrator()
    code = 0
    with narrator.forwarding_signals():
        try:
            _upgrade(narrator, name, (from_, to), kind)
        except Stopped as stopped:
            code = stopped.code
            print(f"\nthe demo stopped (exit code {code})", file=sys.stderr)
    if keep:
        print(f"\nthe lab stays: `pawl lab status --name {name}`, `pawl lab down --name {name}`")
        return code
    narrator.title("Clean up")
    narrator.stopping = False
    config = LabDir(default_root(), name).config
    if config.exists():  # an interrupted run leaves its prober on for whoever resumes it
        narrator.run("probe", "stop", "--config", str(config), may_fail=True)
    narrator.run("lab", "down", "--name", name, may_fail=True)
    return code


def _upgrade(narrator: Narrator, name: str, kubernetes: tuple[str, str], kind: Kind) -> None:
    etcd = kind.etcd
    narrator.title(f"A real cluster: Kubernetes {kubernetes[0]}, etcd {etcd[0]}")
    narrator.run(
        *("lab", "up", "--name", name, "--kubernetes", kubernetes[0], "--etcd", etcd[0]),
        *kind.options,
    )
    config = str(LabDir(default_root(), name).config)
    narrator.title("What runs now")
    narrator.run("status", "--config", config)
    narrator.title(f"The plan: to Kubernetes {kubernetes[1]} and etcd {etcd[1]}")
    plan = Path(config).parent / "plan.json"
    narrator.run(
        *("plan", "--config", config, "--to", resolve("kubernetes", kubernetes[1])),
        *("--etcd", resolve("etcd", etcd[1]), *intermediate_releases(*etcd)),
        *("--strategy", f"nodes={kind.node_strategy}", "--out", str(plan)),
    )
    made = json.loads(plan.read_text())
    digest, gates = made["digest"], [s["approval"] for s in made["steps"] if s.get("approval")]
    narrator.title("A person approves it (the demo does, on your behalf)")
    narrator.run("approve", digest[:12], "plan", *dict.fromkeys(gates), "--config", config)
    narrator.title("The run, with the prober watching from outside")
    in_place = kind.node_strategy == "in-place"  # else it starts machines
    narrator.run("run", digest[:12], "--config", config, first=in_place)
    narrator.title("The proof")
    # Its exit code is a verdict on this machine's figures, not on whether the demo worked.
    out = str(Path.cwd() / f"pawl-report-{name}")
    narrator.run("report", "--config", config, "--out", out, may_fail=True)
    sections = (Path(out) / "report.md").read_text().split("\n## ")
    shown = ("Incidents", "Figures", "Predicted against actual")
    print("".join(f"\n## {section}" for section in sections if section.startswith(shown)))
