"""`pawl demo`: run real pawl commands, each as its own process, against a simulated cluster."""

import math
import os
import shlex
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import Parameter
from rich.text import Text

from pawl.app.simulated.demo import DemoCluster, create
from pawl.cli import exit_codes
from pawl.core.adapters.config.find import VARIABLE
from pawl.core.model.errors import ConfigError, PawlError
from pawl.output import terminal

Scenario = Literal["upgrade", "rollback", "crash", "bad-release", "blocked-drain", "sandbox"]
OLD, NEW, ETCD = "1.36.8", "1.37.3", "3.7.5"
"""The versions in the demo. The release data must include the release notes of `NEW`."""
TARGET = ("--to", NEW)
READING_SECONDS = 90.0
"""Simulated seconds for which the demo pauses on a terminal, so that the user can read a command's
output."""
TEXT_WIDTH = 100


class Presenter:
    """Prints explanations, and runs pawl commands in the demo directory."""

    def __init__(self, directory: Path, speed: float) -> None:
        self._directory = directory
        self._console = terminal.console(soft_wrap=True)
        self._pause = READING_SECONDS / speed if sys.stdout.isatty() else 0.0

    def explain(self, text: str) -> None:
        width = min(self._console.width, TEXT_WIDTH)
        comment = textwrap.fill(text, width, initial_indent="# ", subsequent_indent="# ")
        self._console.print(Text(f"\n{comment}", "cyan"))

    def pawl(self, *arguments: str, expect: int = exit_codes.DONE) -> None:
        """Show and run a command. Raises PawlError if its exit code is not `expect`."""
        command = shlex.join(["pawl", *arguments])
        self._console.print(Text(f"$ {command}", "bold"))
        code = subprocess.call(
            [sys.executable, "-P", "-m", "pawl", *arguments],
            cwd=self._directory,
            env={name: value for name, value in os.environ.items() if name != VARIABLE},
            stdin=subprocess.DEVNULL,
        )
        if code == -signal.SIGKILL:
            self._console.show_cursor()  # the killed process had hidden it
            self._console.print(Text("\nKilled", "bold red"))
        if code != expect:
            raise PawlError(f"the demo stopped, because `{command}` exited with code {code}")
        time.sleep(self._pause)

    def report(self) -> None:
        self.pawl("report", "--summary")

    def suggest(self, *commands: tuple[str, str]) -> None:
        """Print the commands to try next, each with a comment."""
        self.explain("The simulated cluster is saved. To try it yourself:")
        self._console.print(f"  cd {shlex.quote(str(self._directory))}")
        if os.environ.get(VARIABLE):
            self._console.print(f"  unset {VARIABLE}")
        for command, comment in commands:
            self._console.print(Text.assemble(f"  {command:<26}", (f"  # {comment}", "dim")))


def _upgrade(show: Presenter) -> None:
    show.explain(
        "Plan the upgrade, run it and report on it. Without --yes, pawl prompts before it starts, "
        "and again before finalization. shop/redis has only one pod, so the plan announces "
        "its downtime, and the report compares the outage with that prediction."
    )
    show.pawl("upgrade", *TARGET, "--yes")
    show.suggest(
        ("pawl status", "versions and health"),
        ("pawl report", "the full report"),
        ("pawl rollback", "preview a rollback"),
        ("pawl serve", "the web UI"),
    )


def _rollback(show: Presenter) -> None:
    show.explain("shop/orders works while the API servers emulate 1.36, and crashes on 1.37.")
    show.pawl("upgrade", *TARGET, "--yes", expect=exit_codes.FINDINGS)
    show.explain(
        "The application broke after finalization, so pawl paused before the first worker. The "
        "rollback needs no etcd restore: the API stays available, and all writes are kept."
    )
    show.pawl("rollback", "--yes")
    show.explain("Every component runs the previous version, and shop/orders has recovered.")
    show.pawl("status")
    show.suggest(("pawl runs", "the upgrade and its rollback"), ("pawl report", "the full report"))


def _crash(show: Presenter) -> None:
    show.explain("This run is killed with SIGKILL, right after it stops the API server on cp-2.")
    show.pawl("upgrade", *TARGET, "--yes", expect=-signal.SIGKILL)
    show.explain("That API server is down, and the other two serve all requests.")
    show.pawl("status", expect=exit_codes.INCOMPLETE)
    show.explain("The next pawl process takes over, restarts the API server and resumes the run.")
    show.pawl("run")
    show.explain("The report records the interruption.")
    show.report()
    show.suggest(("pawl status", "every component is upgraded"), ("pawl report", "the full report"))


def _bad_release(show: Presenter) -> None:
    show.explain("The new API server works on cp-1, but never becomes ready on cp-2.")
    show.pawl("upgrade", *TARGET, "--yes", expect=exit_codes.ERROR)
    show.explain(
        "pawl has restored cp-2 and stopped. The API server on cp-1 still emulates 1.36, so it "
        "can be rolled back without restoring etcd."
    )
    show.pawl("rollback", "--yes")
    show.explain("Every component is healthy and runs the previous version.")
    show.pawl("status")
    show.suggest(("pawl runs", "the upgrade and its rollback"), ("pawl report", "the full report"))


def _blocked_drain(show: Presenter) -> None:
    show.explain(
        "The PodDisruptionBudget of shop/checkout allows no eviction, so `kubectl drain` would "
        "hang. pawl finds this before it changes anything."
    )
    show.pawl("check", "workloads", expect=exit_codes.FINDINGS)
    show.explain("The upgrade starts each replacement pod first, and never violates the PDB.")
    show.pawl("upgrade", *TARGET, "--yes")
    show.suggest(("pawl report", "the full report"), ("pawl rollback", "preview a rollback"))


def _sandbox(show: Presenter) -> None:
    show.suggest(
        ("pawl status", "versions and health"),
        (f"pawl plan --to {NEW}", "changes nothing"),
        (f"pawl upgrade --to {NEW}", "prompts before it starts; try Ctrl-C during the run"),
    )


SCENARIOS: dict[Scenario, tuple[Callable[[Presenter], None], DemoCluster]] = {
    "upgrade": (_upgrade, DemoCluster(kubernetes=OLD, etcd=ETCD, single_pod=True)),
    "rollback": (_rollback, DemoCluster(kubernetes=OLD, etcd=ETCD, breaks_on="1.37")),
    "crash": (
        _crash,
        DemoCluster(kubernetes=OLD, etcd=ETCD, kill_after_stop="cp-2/kube-apiserver"),
    ),
    "bad-release": (
        _bad_release,
        DemoCluster(kubernetes=OLD, etcd=ETCD, never_ready=(("kube-apiserver@cp-2", NEW),)),
    ),
    "blocked-drain": (_blocked_drain, DemoCluster(kubernetes=OLD, etcd=ETCD, strict_pdb=True)),
    "sandbox": (_sandbox, DemoCluster(kubernetes=OLD, etcd=ETCD)),
}


def demo(
    scenario: Scenario = "upgrade",
    /,
    *,
    directory: Annotated[Path, Parameter(name="--dir")] = Path("pawl-demo"),
    speed: float = 60.0,
) -> int:
    """Upgrade a simulated cluster in a few seconds, without root or network access.

    The demo runs real pawl commands, and only the cluster is simulated. The demo leaves a directory
    in which you can run status, plan, upgrade, rollback, report, serve and other commands yourself.

    For example:

        pawl demo                  # a normal upgrade
        pawl demo rollback         # a rollback after finalization repairs an app
        pawl demo crash            # pawl is killed, and resumes the upgrade
        pawl demo bad-release      # an API server fails, and pawl rolls back
        pawl demo blocked-drain    # a PodDisruptionBudget allows no eviction
        pawl demo sandbox          # only create the cluster

    Parameters
    ----------
    scenario
        What happens during the upgrade.
    directory
        The directory for the simulated cluster. An earlier, unmodified demo in it is replaced.
    speed
        Simulated seconds per real second.
    """
    if not 1 <= speed < math.inf:
        raise ConfigError("--speed", [f"{speed:g} is not a finite number of at least 1"])
    present, cluster = SCENARIOS[scenario]
    create(directory, cluster, speed=speed)
    console, show = terminal.console(), Presenter(directory, speed)
    console.print(
        Text.assemble(
            (" SIMULATED ", "reverse bold"),
            f" kubeadm cluster, 3 control plane nodes, 3 workers, {speed:g}× speed\n",
            "The commands and their output are real, and only the cluster is simulated.\n",
            "The simulator sends no traffic, so reports show downtime but no failed requests.",
        )
    )
    present(show)
    console.print(
        f"\nOther scenarios: pawl demo {' | '.join(s for s in SCENARIOS if s != scenario)}"
    )
    return exit_codes.DONE
