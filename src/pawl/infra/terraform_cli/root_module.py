"""A root module that machine groups share: its variables files and its read-only plans."""

import asyncio
import os
import re
import shlex
import stat
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from pawl.core import user_files
from pawl.core.adapters.files import write_atomic
from pawl.core.model.errors import NEXT_ACTION, StepFailed
from pawl.core.model.settings.add_ons import VERSION
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.settings.terraform import TerraformConfig
from pawl.infra.processes import LOCAL, Processes
from pawl.infra.terraform import accounting, variables
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.machines import digest, with_machines
from pawl.infra.terraform.plan import TerraformPlan
from pawl.infra.terraform.resource_types import BOOT_FILES
from pawl.infra.terraform.state import parse_state
from pawl.infra.terraform_cli.command import PlanFailed, Terraform, target_flags

REUSE_SECONDS = 900.0
"""How long a read-only plan is reused while the state and the files are unchanged. The limit covers
changes in the cloud and in data sources. A plan that pawl applies is never reused."""

_LIFECYCLE = re.compile("ignore_changes|replace_triggered_by")
_SAMPLE = re.compile(r"example|sample|template|^tests/")

Values = Mapping[str, str]
"""Values that override input variables, by variable name."""


class RootModule:
    """Plans one root module, and stores versions in its variables files.

    Attributes:
        groups: The groups that the module declares.
        all_groups: The groups of the cluster.
        selected: The version of each group's new machines, once it has been published.
        reverted: The version that a rollback removes from each group.
        is_merged: Whether the files belong to a merged commit, and must not change.
    """

    def __init__(
        self,
        settings: TerraformConfig,
        config: Config,
        state_dir: Path,
        environment: Mapping[str, str] = os.environ,
        processes: Processes = LOCAL,
    ) -> None:
        sections = (config.gitops.terraform, *(g.terraform for g in config.groups))
        entries = tuple(entry for s in sections if s for entry in s.acknowledged)
        self._settings = replace(settings, acknowledged=entries)
        self._config, self._state_dir, self._environment = config, state_dir, environment
        self.groups = [g for g in config.groups if g.terraform and g.terraform.root == settings]
        self.all_groups = config.groups
        self.selected: dict[str, str] = {}
        self.reverted: dict[str, str] = {}
        self.is_merged = False
        self._processes = processes
        self.reader = self.terraform(state_dir / "terraform")
        self._lock = asyncio.Lock()
        self._plans: dict[str, tuple[float, TerraformPlan]] = {}

    def terraform(self, work_dir: Path) -> Terraform:
        """Return a runner with its own saved plan and apply log."""
        return Terraform(self._settings, work_dir, self._environment, processes=self._processes)

    async def plan(self, values: Values, state: str, *flags: str) -> TerraformPlan:
        """Return a read-only plan with the cluster's machines. `state` is the pulled state."""
        async with self._lock:
            key, now = digest([state, self.fingerprint(values), flags]), time.monotonic()
            self._plans = {k: v for k, v in self._plans.items() if now - v[0] < REUSE_SECONDS}
            if key not in self._plans:
                self._plans[key] = now, await self._plan(values, state, flags)
            return self._plans[key][1]

    async def _plan(self, values: Values, state: str, flags: Sequence[str]) -> TerraformPlan:
        arguments = (*variable_flags(values), *flags)
        if any(flag.startswith("-target=") for flag in flags):
            return self.with_machines(await self.reader.plan_targets(*arguments, save=False))
        try:
            plan = await self.reader.plan(*arguments, save=False)
        except PlanFailed as error:
            plan = await self._plan_groups(arguments, state, error)
        return await self._verify_files(self.with_machines(plan), values)

    async def plan_rollout(self, values: Values, state: str, group: GroupConfig) -> TerraformPlan:
        """Return an untargeted plan in which all of a group's own instances are replaced. It shows
        their new arguments despite `ignore_changes`."""
        plan = await self.plan(values, state)
        instances = [m.resource for m in plan.machines.values() if m.group == group.name]
        if all("create" in plan.resource(address).change.actions for address in instances):
            return plan
        return await self.plan(values, state, *(f"-replace={address}" for address in instances))

    async def _verify_files(self, plan: TerraformPlan, values: Values) -> TerraformPlan:
        """Add the dependencies of the boot files that may be written too late. Only a targeted
        plan shows all of them."""
        verified = {}
        for target in accounting.unverified_files(plan):
            with suppress(PlanFailed):  # The state's dependencies apply instead.
                flags = (*variable_flags(values), f"-target={target}")
                part, block = await self.reader.plan(*flags, save=False), block_address(target)
                planned = frozenset(block_address(r.address) for r in part.resource_changes)
                if not part.moved:  # Such a plan has further targets.
                    verified[block] = planned - {block}
        return replace(plan, verified_dependencies=verified)

    async def _plan_groups(
        self, arguments: Sequence[str], state: str, error: PlanFailed
    ) -> TerraformPlan:
        """Plan only the groups and the boot files, after the untargeted plan has failed.

        A rollback must not depend on other resources, such as a Helm release in the broken cluster.
        """
        targets = accounting.recovery_targets(self.with_machines(parse_state(state)))
        if not targets:
            raise error
        try:
            plan = await self.reader.plan(*arguments, *target_flags(targets), save=False)
        except PlanFailed as failure:  # A plain `terraform plan` also shows this error.
            raise PlanFailed(str(failure)) from failure
        declared = plan.configuration.root_module.addresses_of(BOOT_FILES)
        if not declared <= set(map(block_address, targets)):
            raise error  # The plan may lack a new boot file.
        return replace(plan, untargeted_error=str(error))

    async def drifted_files(
        self, plan: TerraformPlan, other: Values, state: str, group: GroupConfig
    ) -> list[str]:
        """Return the unassigned files that change in the same way with the `other` versions."""
        if files := accounting.unassigned_files(plan):
            with suppress(PlanFailed):
                compared = await self.plan(other, state)
                return [f for f in files if accounting.is_drift(plan, compared, f, group)]
        return []

    def plan_remedy(self, error: Exception | None = None) -> str:
        """Return the advice for a plan that fails. It can fail only with its targets."""
        arguments = error.arguments if isinstance(error, PlanFailed) else ()
        is_targeted = any(word.startswith("-target=") for word in arguments)
        command = shlex.join((self.reader.name, "plan", *(arguments if is_targeted else ())))
        return (
            f"Fix that error until `{command}` succeeds in {self.reader.directory}, but do not "
            "apply that plan."
        )

    @contextmanager
    def advising_on_failed_plan(self) -> Iterator[None]:
        """Add the next action to a plan that fails during a run. A rollback needs a plan too."""
        try:
            yield
        except PlanFailed as error:
            advice = f"{self.plan_remedy(error)} Then run `pawl run`."
            raise StepFailed(f"{error}.{NEXT_ACTION}{advice}") from error

    def may_hide_changes(self, resource_type: str) -> bool:
        """Return whether a resource of this type may have lifecycle arguments that decide when it
        is replaced. A plan does not include them, so this searches the source files."""
        for directory in self.reader.module_directories():
            for file in directory.glob("*"):
                if (
                    file.name.endswith((".tf", ".tf.json", ".tofu", ".tofu.json"))
                    and file.is_file()
                ):
                    text = user_files.read_text(file, user_files.MAX_DATA_BYTES, "replace")
                    if resource_type in text and _LIFECYCLE.search(text):
                        return True
        return False

    def forget_plans(self) -> None:
        self._plans = {}

    def with_machines(self, plan: TerraformPlan) -> TerraformPlan:
        return with_machines(plan, self.groups, self._config.hosts)

    def fingerprint(self, values: Values) -> str:
        """Return a digest of a plan's local inputs. Storing `values` does not change it."""
        texts = self._read_variables(values)
        files = sorted(self._file_versions(list(texts)))
        settings = msgspec.to_builtins([self._settings, self.groups])
        private = self.reader.environment.get("KUBECONFIG")  # Each process has its own path.
        environment = {k: v for k, v in self.reader.environment.items() if v != private}
        return digest([files, sorted(texts.values()), settings, environment])

    def version_file(self, group: GroupConfig, version: str) -> Path | None:
        """Return the file that `store_version` would change, or None.

        A shared variable follows the control plane. Otherwise, a plain apply after a rollback of
        the workers would downgrade the control plane's template.
        """
        roles = {g.role for g in self.groups if g.version_variable == group.version_variable}
        if self.is_merged or (group.role == "worker" and "control-plane" in roles):
            return None
        new = self._read_variables(group.variables_for(version))
        return next((file for file, _ in new.items() - self._read_variables({}).items()), None)

    def stored_version(self, group: GroupConfig) -> str:
        """Implement `Templates.stored_version`."""
        assert group.terraform is not None
        name, value = group.version_variable, ""
        for file, text in self._read_variables({}).items():
            if _is_assigned(file, text, name):
                value = variables.value_of(text, name, is_json=file.suffix == ".json")
        prefix, _, suffix = group.terraform.value.partition(VERSION)
        return value.removeprefix(prefix).removesuffix(suffix)

    async def require_own_file(self, group: GroupConfig, version: str) -> None:
        """Raise `StepFailed` if another cluster may read the file that would get the version."""
        file = self.version_file(group, version)
        if file is None or self._is_named_for_cluster(file):
            return
        if file.is_symlink() or not file.resolve().is_relative_to(self.reader.directory.resolve()):
            reason = "it is a symbolic link or is outside the root module"
        elif len(self._settings.var_files) > 1:
            reason = "it is one of several `var_files`"
        elif await self.reader.has_other_workspaces():
            reason = "the root module has several workspaces"
        elif file in self._automatic_files() and (other := self._other_environment()):
            reason = f"Terraform also loads it for the environment of {other}"
        else:
            return
        raise StepFailed(
            f"other clusters may read {group.version_variable} from {file}, because {reason}. "
            f"Create {self._config.cluster}.tfvars, list it last in `terraform.var_files` of each "
            "group, and pass it last to your own Terraform commands for this cluster."
        )

    def store_version(self, group: GroupConfig, version: str) -> None:
        """Set a group's version in its variables file, and keep the mode and symbolic links.

        Raises:
            StepFailed: The file cannot be edited.
        """
        if file := self.version_file(group, version):
            text = self._read_variables(group.variables_for(version))[file]
            with _editing(file):
                mode = stat.S_IMODE(file.stat().st_mode) if file.exists() else 0o644
                encoding = user_files.encoding_of(
                    user_files.read_bytes(file) if file.exists() else b""
                )
                write_atomic(file.resolve(), text.encode(encoding, "surrogateescape"), mode)

    def _is_named_for_cluster(self, file: Path) -> bool:
        """Return whether one of `var_files`, or its directory, has the name of the cluster or of
        the workspace. Every workspace loads the other files, whatever their names are."""
        path, root = file.resolve(), self.reader.directory.resolve()
        if file not in map(Path, self._settings.var_files) or file in self._automatic_files():
            return False
        names = {path.name.partition(".tfvars")[0]}
        if not root.is_relative_to(path.parent):
            names.add(path.parent.name)
        return bool(names & {self._config.cluster, self.reader.workspace} - {"default"})

    def _other_environment(self) -> Path | None:
        """Return a variables file that this cluster does not use. Environments can have separate
        backends instead of workspaces, and then leave no other trace in the root module."""
        root = self.reader.directory
        used = {
            f.resolve() for f in (*self._automatic_files(), *map(Path, self._settings.var_files))
        }
        for file in sorted([*root.glob("*.tfvars*"), *root.glob("*/*.tfvars*")]):
            if file.resolve() in used or not file.name.endswith((".tfvars", ".tfvars.json")):
                continue
            is_in_other_module = file.parent != root and any(file.parent.glob("*.tf"))
            if not is_in_other_module and not _SAMPLE.search(str(file.relative_to(root))):
                return file
        return None

    def _automatic_files(self) -> list[Path]:
        """Return the files that Terraform loads automatically. A later file takes precedence
        (HashiCorp, "Input Variables", "Variable Definition Precedence")."""
        root = self.reader.directory
        others = sorted([*root.glob("*.auto.tfvars"), *root.glob("*.auto.tfvars.json")])
        return [root / "terraform.tfvars", root / "terraform.tfvars.json", *others]

    def _read_variables(self, values: Values) -> dict[Path, str]:
        """Return the text of each variables file, with `values` set.

        A new value goes to the cluster's own file, unless a later file would override it.
        """
        given = [*map(Path, self._settings.var_files)]
        files, texts = [*self._automatic_files(), *given], {}
        for file in files:
            with _editing(file), suppress(FileNotFoundError):
                texts[file] = user_files.read_text(file, errors="surrogateescape")
        own = [files[0], *given, *filter(self._is_named_for_cluster, given)][-1]
        for name, value in values.items():
            target, is_current = own, False
            for position, file in enumerate(files):
                if file in texts and _is_assigned(file, texts[file], name):
                    is_current = _with_value(file, texts[file], name, value) == texts[file]
                    target = file if position > files.index(own) else own
            if not is_current:
                texts[target] = _with_value(target, texts.get(target, ""), name, value)
        return texts

    def _file_versions(self, ignored: Sequence[Path]) -> Iterator[tuple[str, int, int]]:
        """Yield the path, size and modification time of each file in the local modules."""
        skipped = {
            p.resolve() for p in (*ignored, self._state_dir, Path(self._config.backup.directory))
        }
        for module in (self.reader.directory.resolve(), *self.reader.modules()):
            for parent, directories, files in os.walk(module):
                for names in (directories, files):
                    names[:] = [
                        n
                        for n in names
                        if n[0] != "." and ".tfstate" not in n and Path(parent, n) not in skipped
                    ]
                for path in (Path(parent, name) for name in files):
                    with suppress(OSError):
                        status = path.stat()
                        yield str(path), status.st_size, status.st_mtime_ns


def variable_flags(values: Values) -> list[str]:
    return [f"-var={name}={value}" for name, value in values.items()]


def _is_assigned(file: Path, text: str, name: str) -> bool:
    with _editing(file):
        return variables.is_assigned(text, name, is_json=file.suffix == ".json")


def _with_value(file: Path, text: str, name: str, value: str) -> str:
    with _editing(file):
        return variables.with_value(text, name, value, is_json=file.suffix == ".json")


@contextmanager
def _editing(file: Path) -> Iterator[None]:
    try:
        yield
    except (OSError, ValueError) as error:
        raise StepFailed(f"cannot set the version in {file}: {error}") from error
