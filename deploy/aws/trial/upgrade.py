"""Upgrade and roll back a trial's cluster with pawl's command line, as an operator would."""

import json
import shlex
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from deploy.aws.trial import credentials
from deploy.aws.trial.client import Client
from deploy.aws.trial.results import Results, TrialError
from deploy.aws.trial.stack import WORKERS, Stack

SETTINGS = {"policy": {"soak": {"control_plane": 30, "node": 30}}, "state": "state"}
"""The sections that a trial adds to the result of `pawl init`."""


class Upgrade:
    """Runs pawl in `directory`. `settings` has further sections for pawl.yaml."""

    def __init__(
        self, stack: Stack, directory: Path, results: Results, settings: Mapping[str, Any]
    ) -> None:
        self._stack, self._directory, self._results = stack, directory, results
        self._settings = {**SETTINGS, **settings}
        self._client = Client(directory, stack.outputs["Endpoint"])

    def run(self, old: str, new: str) -> None:
        stage = self._results.stage
        with stage(f"Boot {old}"):
            self._verify(old)
        with stage("Plan"):
            self._configure()
            digest = self._plan(new)
        # The client measures the impact, so pawl's own prober is not needed.
        with self._client.writing():
            with stage(f"Upgrade to {new}"):
                self._pawl("run", digest, "--no-wait", "--no-probe")
                self._verify(new)
            with stage(f"Roll back to {old}"):
                self._pawl("rollback", f"--to={old}", "--yes", "--no-probe")
                self._verify(old)
        with stage("Check the writes") as writes:
            client, lost = self._client, self._client.lost()
            writes.detail = (
                f"{len(client.acknowledged)} acknowledged, {len(lost)} lost, "
                f"{len(client.failures)} failed"
            )
            if lost or client.failures or not client.acknowledged:
                raise TrialError("; ".join([writes.detail, *client.failures[:3]]))

    def _configure(self) -> None:
        credentials.write_kubeconfig(self._directory, self._stack.outputs["Endpoint"])
        self._pawl("init", "--no-ssh", "--kubeconfig=kubeconfig")
        path = self._directory / "pawl.yaml"
        config = yaml.safe_load(path.read_text("utf-8"))
        if ["cloudformation" in group for group in config.get("groups", ())] != [True, True]:
            raise TrialError(f"`pawl init` did not find both groups and their parameters: {path}")
        for name, section in self._settings.items():
            config[name] = config.get(name, {}) | section if isinstance(section, dict) else section
        path.write_text(yaml.safe_dump(config, sort_keys=False), "utf-8")

    def _plan(self, version: str) -> str:
        """Create and approve the plan, and return its digest."""
        self._pawl("check", "waive", "PAWL-G008", "control plane", "--reason=A disposable cluster")
        self._pawl("check", "waive", "PAWL-H052", "etcd", "--reason=A disposable cluster")
        self._pawl("plan", f"--to={version}", "--no-changelog", "--out=plan.json")
        plan = json.loads((self._directory / "plan.json").read_text("utf-8"))
        approvals = {"plan", *(step["approval"] for step in plan["steps"] if step.get("approval"))}
        self._pawl("approve", plan["digest"], *sorted(approvals))
        return str(plan["digest"])

    def _verify(self, version: str) -> None:
        if (count := self._stack.worker_count()) != WORKERS:
            raise TrialError(f"The worker group has the size {count} instead of {WORKERS}.")
        self._client.wait_until_ready(1 + WORKERS, version)

    def _pawl(self, *arguments: str) -> None:
        # An explicit file keeps $PAWL_CONFIG from selecting one of the user's own clusters.
        words = [
            *arguments,
            "--output=pawl.yaml" if arguments[0] == "init" else "--config=pawl.yaml",
        ]
        print(f"$ pawl {shlex.join(words)}", flush=True)
        command = [sys.executable, "-m", "pawl", *words]
        done = subprocess.run(command, cwd=self._directory, stdin=subprocess.DEVNULL, check=False)
        if done.returncode:
            raise TrialError(f"`pawl {arguments[0]}` exited with {done.returncode}. See above.")
