"""`tools/lab demo`: an end-to-end upgrade of a real test cluster, using the regular commands.

The demo has no upgrade logic of its own. It prints each public command and runs it as a child
process. Ctrl-C is forwarded to the current command, which stops safely, and the test cluster is
then deleted. The demo can be restarted immediately.
"""

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from typing import Annotated, Literal

import anyio
from cyclopts import Parameter

from lab.artifacts import lab_store, prebuilt_releases
from lab.demo_releases import Choice, choose
from lab.groups import use_groups
from lab.kubeadm.releases import CRICTL_OPTIONAL_SINCE, default_etcd
from lab.labs import LAB_COMMAND, open_lab
from lab.store import LabDir, default_root
from lab.versions import ETCD, intermediate_releases, resolve
from pawl.cli import exit_codes
from pawl.cli.commands.plan import print_plan
from pawl.cli.options import SWITCH
from pawl.core.model.errors import PawlError
from pawl.core.model.findings import Code
from pawl.core.model.plan import decode
from pawl.core.model.version import Minor

PLAN_ATTEMPTS, PLAN_RETRY_SECONDS = 5, 10
COMMANDS = {"pawl": (sys.executable, "-m", "pawl"), "tools/lab": LAB_COMMAND}
"""How to start the commands of this checkout, by the name that the demo prints."""


class DemoStopped(Exception):
    """A command in the demo exited with a nonzero code, or the demo received a signal."""

    def __init__(self, code: int) -> None:
        self.code = code


def _minutes(seconds: float) -> str:
    return f"{int(seconds) // 60}:{int(seconds) % 60:02d}"


class DemoRunner:
    """Prints and runs the demo's commands, and tracks the elapsed time."""

    def __init__(
        self, setup_seconds: float = 0.0, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._clock = clock
        self._started_at = clock() - setup_seconds
        self._phases = [(0.0, "Install the prerequisites and select the versions")]
        self.child: subprocess.Popen[bytes] | None = None
        self.stopping = False

    def title(self, text: str) -> None:
        """Start a phase, and print its title with the elapsed time."""
        elapsed = self._clock() - self._started_at
        self._phases.append((elapsed, text))
        print(f"\n=== {_minutes(elapsed)}  {text}", flush=True)

    def print_durations(self) -> None:
        """Print the start time and the duration of each phase, and the total."""
        total = self._clock() - self._started_at
        print("\nSTART  DURATION  PHASE")
        for (start, text), (end, _) in pairwise([*self._phases, (total, "")]):
            print(f"{_minutes(start):>5}  {_minutes(end - start):>8}  {text}")
        print(f"{_minutes(total):>15}  Total", flush=True)

    def run(
        self,
        *args: str,
        command_name: str = "pawl",
        may_fail: bool = False,
        high_priority: bool = False,
        capture: bool = False,
    ) -> tuple[int, str]:
        """Print and run a command, and return its exit code and captured standard output.

        `high_priority` raises the command's CPU priority, to approximate a dedicated workstation.
        """
        print(f"$ {command_name} {shlex.join(args)}", flush=True)
        command = COMMANDS.get(command_name, (command_name,))
        self.child = subprocess.Popen(
            [*command, *args],
            start_new_session=True,
            stdout=subprocess.PIPE if capture else None,
        )
        if high_priority:
            with suppress(OSError):  # not permitted in some containers, or autogroup is disabled
                os.setpriority(os.PRIO_PROCESS, self.child.pid, -10)
                Path(f"/proc/{self.child.pid}/autogroup").write_text("-10")
        output = (self.child.communicate()[0] or b"").decode(errors="replace")
        code = self.child.returncode
        self.child = None
        if self.stopping:
            raise DemoStopped(130)
        if code and not may_fail:
            raise DemoStopped(code)
        return code, output

    @contextmanager
    def forwarding_signals(self) -> Iterator[None]:
        """Pass SIGINT and SIGTERM to the child, which stops safely; the demo then cleans up."""

        def forward(_number: int, _frame: object) -> None:
            self.stopping = True
            if self.child is None:
                raise DemoStopped(130)
            self.child.send_signal(signal.SIGINT)

        previous_handlers = {s: signal.signal(s, forward) for s in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            for number, handler in previous_handlers.items():
                signal.signal(number, handler)


def demo(
    *,
    name: str = "demo",
    layout: Literal["kubeadm", "systemd"] = "kubeadm",
    from_: Annotated[str, Parameter(name="--from")] = "",
    to: str = "",
    etcd_from: str = "",
    etcd_to: str = "",
    workers: int = 2,
    node_strategy: Literal["replace", "in-place"] | None = None,
    keep: Annotated[bool, SWITCH] = False,
) -> int:
    """Create a test cluster, rehearse and run its upgrade, print the report, and delete it.

    For example:

        tools/lab demo
        tools/lab demo --keep              # keep the cluster, so you can explore it
        tools/lab demo --from 1.36 --to 1.37
        tools/lab demo --layout systemd    # components as units; workers are replaced

    Parameters
    ----------
    name
        The name of the lab. Several demos can run in parallel under different names.
    layout
        `kubeadm` uses static pods and packages. `systemd` uses standalone binaries in systemd
        units, and adds a Prometheus server.
    from_
        The initial Kubernetes version. By default the demo uses the newest pair of minor versions
        that needs no Kubernetes build.
    to
        The target Kubernetes version. The default is the next minor version.
    etcd_from
        The initial etcd version. The default depends on the layout and on Kubernetes.
    etcd_to
        The target etcd version. The default depends on the layout and on Kubernetes.
    workers
        The number of worker machines.
    node_strategy
        `replace` creates new machines, and `in-place` upgrades the kubelet on the existing ones.
        The kubeadm layout is always upgraded in place.
    keep
        Leave the lab running afterward.
    """
    if os.geteuid() != 0:
        raise PawlError("the demo creates machines and network namespaces, so run it as root")
    if layout == "kubeadm" and node_strategy == "replace":
        raise PawlError("--node-strategy replace requires --layout systemd")
    narrator = DemoRunner(float(os.environ.get("PAWL_SETUP_SECONDS", "0")))  # from tools/setup
    releases = choose(from_, to, lambda: anyio.run(prebuilt_releases, lab_store()))
    print(f"The demo upgrades Kubernetes {releases.source} to {releases.target}. {releases.reason}")
    if layout == "kubeadm":
        etcd = (default_etcd(releases.source), default_etcd(releases.target))
    else:
        etcd = (ETCD["3.5"], ETCD["3.6"])
    etcd = (resolve("etcd", etcd_from or etcd[0]), resolve("etcd", etcd_to or etcd[1]))
    options = ["--workers", str(workers), *_lab_options(layout, releases, etcd)]
    strategy = node_strategy or ("in-place" if layout == "kubeadm" else "replace")
    code = 0
    with narrator.forwarding_signals():
        try:
            _upgrade(narrator, name, releases, etcd, options, strategy)
        except DemoStopped as stopped:
            code = stopped.code
            print(f"\nthe demo stopped (exit code {code})", file=sys.stderr)
    if code and LabDir(default_root(), name).exists():
        print(f"The machines' logs are in {open_lab(name).save_logs()}.", file=sys.stderr)
    if keep:
        narrator.print_durations()
        print(f"\nThe lab was kept. To delete it, run `tools/lab down --name {name}`.")
        return code
    narrator.title("Clean up")
    narrator.stopping = False
    config = LabDir(default_root(), name).config
    if config.exists():  # an interrupted run leaves its prober running, so it can be resumed
        narrator.run("verify", "probe", "stop", "--config", str(config), may_fail=True)
    narrator.run("down", "--name", name, command_name="tools/lab", may_fail=True)
    narrator.print_durations()
    return code


def _lab_options(layout: str, releases: Choice, etcd: tuple[str, str]) -> list[str]:
    """Return the options of `tools/lab up` that depend on the layout."""
    if layout != "kubeadm":
        return ["--monitoring"]
    first, last = map(Minor.parse, etcd)
    passed = [release for minor, release in ETCD.items() if first <= Minor.parse(minor) < last]
    options = ["--layout", "kubeadm", "--to", releases.target]
    options += [f"--etcd-to={release}" for release in (*passed, etcd[1]) if release != etcd[0]]
    if Minor.parse(releases.source) >= CRICTL_OPTIONAL_SINCE:
        options.append("--no-crictl")  # saves a build, because pawl can use ctr instead
    return options


def create_plan(narrator: DemoRunner, config: str, releases: Choice, *options: str) -> None:
    """Create and print the plan, and acknowledge any release notes that block it.

    Other refusals are retried, because a new cluster on a busy host can be briefly unhealthy.
    """
    command = ("plan", "--config", config, "--to", releases.target, *options)
    for _ in range(PLAN_ATTEMPTS - 1):
        code, output = narrator.run(*command, "-o", "json", may_fail=True, capture=True)
        if not code:
            print_plan(decode(output.encode()), "text")
            return
        if code not in (exit_codes.REFUSED, exit_codes.INCOMPLETE):
            raise DemoStopped(code)
        refusal = json.loads(output or "{}")
        for reason in refusal.get("refused", ()):
            print(f"  - {reason}", flush=True)
        notes = [
            b["about"]["part"] for b in refusal.get("blockers", ()) if b["code"] == Code.URGENT_NOTE
        ]
        if not notes:
            print(f"Retrying in {PLAN_RETRY_SECONDS} s.", flush=True)
            time.sleep(PLAN_RETRY_SECONDS)
            continue
        narrator.title("Acknowledge the release notes (the demo does this for you)")
        narrator.run(
            *("check", "changelog", releases.source, releases.target),
            *(f"--ack={note}" for note in notes),
            *("--by", "demo", "--note", "does not apply to the lab", "--config", config),
            may_fail=True,  # exit code 3 without internet access, but the notes are acknowledged
        )
    narrator.run(*command)


def _upgrade(
    narrator: DemoRunner,
    name: str,
    releases: Choice,
    etcd: tuple[str, str],
    lab_options: list[str],
    node_strategy: str,
) -> None:
    narrator.title(
        f"Fetch the binaries and create a cluster: Kubernetes {releases.source}, etcd {etcd[0]}"
    )
    narrator.run(
        *("up", "--name", name, "--kubernetes", releases.source, "--etcd", etcd[0]),
        *lab_options,
        command_name="tools/lab",
    )
    config = str(LabDir(default_root(), name).config)
    if node_strategy == "replace":
        use_groups(open_lab(name), Path(config), "worker")
    narrator.title("Show the cluster's status")
    narrator.run("status", "--config", config, may_fail=True)  # the plan checks the health
    narrator.title(f"Plan the upgrade to Kubernetes {releases.target} and etcd {etcd[1]}")
    plan = Path(config).parent / "plan.json"
    create_plan(
        narrator,
        config,
        releases,
        *("--etcd", etcd[1], *intermediate_releases(*etcd)),
        *intermediate_releases(releases.source, releases.target),
        *("--out", str(plan)),
    )
    plan_data = json.loads(plan.read_text())
    digest, approvals = (
        plan_data["digest"],
        [s["approval"] for s in plan_data["steps"] if s.get("approval")],
    )
    narrator.title("Rehearse the upgrade and its rollback on a copy of the cluster's data")
    # The approval shows the result. The test cluster is upgraded even if the rehearsal fails.
    narrator.run("check", "rehearse", digest[:12], "--config", config, may_fail=True)
    narrator.title("Approve the plan (the demo does this for you)")
    narrator.run("approve", digest[:12], "plan", *dict.fromkeys(approvals), "--config", config)
    narrator.title("Run the upgrade while the prober measures user impact")
    in_place = node_strategy == "in-place"  # otherwise the command starts machines
    code, _ = narrator.run(
        "run", digest[:12], "--config", config, high_priority=in_place, may_fail=True
    )
    narrator.title("Print the report")
    # The report's exit code depends on this machine's performance, not on whether the demo worked.
    out = str(Path.cwd() / f"pawl-report-{name}")
    narrator.run("report", "--config", config, "--out", out, may_fail=True)
    sections = (Path(out) / "report.md").read_text().split("\n## ")
    shown = ("Affected applications", "Incidents", "Indicators", "Predicted and actual durations")
    print("".join(f"\n## {section}" for section in sections if section.startswith(shown)))
    if code == 1:  # A busy machine can miss a latency target, which is not a failed demo.
        report = json.loads((Path(out) / "report.json").read_text())
        has_outage = any(incident["kind"] == "outage" for incident in report["incidents"])
        lost_data = any(i["data_integrity"] and i["ok"] is False for i in report["indicators"])
        if report["outcome"] == "done" and not (has_outage or lost_data or report["skipped_nodes"]):
            return
    if code:
        raise DemoStopped(code)
