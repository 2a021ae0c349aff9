"""Store the results of Terraform plans, so that the next pawl process need not repeat them."""

import time
from contextlib import suppress
from pathlib import Path

import msgspec

from pawl.core.adapters.files import write_atomic
from pawl.core.model.facts.groups import Group
from pawl.core.model.json_input import decode_json
from pawl.infra.terraform.machines import digest
from pawl.infra.terraform.plan import DeclaredMachine
from pawl.infra.terraform_cli.root_module import REUSE_SECONDS


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a Terraform group. Unlike a plan, it contains no secrets.

    Attributes:
        inputs: The `RootModule.fingerprint` of its plans.
        machines: All of the cluster's machines in the root module, by name.
        arguments: The `groups.argument_digests` of each machine's replacement, by machine name.
        is_settled: Whether every machine and attachment exists, and the group has no blocker.
        files: The `accounting.file_targets` of the group.
        unpublished: The `accounting.publish_targets` that have not been applied yet.
        file_errors: The reasons why a new machine could lack a boot file.
    """

    group: Group
    inputs: str
    machines: dict[str, DeclaredMachine]
    arguments: dict[str, dict[str, str]]
    is_settled: bool
    files: tuple[str, ...]
    unpublished: tuple[str, ...]
    file_errors: tuple[str, ...]


class Observations:
    """The recent observations of one group, by Terraform state and inputs."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def load(self, state: str, inputs: str) -> Observation | None:
        self.delete(older_than=REUSE_SECONDS)
        with suppress(OSError, msgspec.DecodeError):
            return decode_json(self._file(state, inputs).read_bytes(), Observation)
        return None

    def save(self, state: str, observation: Observation) -> None:
        """Store a settled observation. Any other may be fixed in the cloud at any time."""
        if observation.is_settled:
            write_atomic(self._file(state, observation.inputs), msgspec.json.encode(observation))

    def delete(self, older_than: float = 0.0) -> None:
        for file in self._directory.glob("observation-*.json"):
            with suppress(FileNotFoundError):
                if abs(time.time() - file.stat().st_mtime) >= older_than:
                    file.unlink()

    def _file(self, state: str, inputs: str) -> Path:
        return self._directory / f"observation-{digest([state, inputs])}.json"
