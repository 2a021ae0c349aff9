"""Load the configuration of a rollback, which no optional setting or file may block."""

from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

from msgspec.structs import replace

from pawl.app import wiring
from pawl.app.check import waivers
from pawl.app.check.inventory import load_ownership
from pawl.app.check.release_data import load_addon_table, release_data_for
from pawl.app.runs.selection import select_run
from pawl.core.adapters.config.essentials import load_essential_config
from pawl.core.adapters.prometheus.rulefiles import load_rules
from pawl.core.model.errors import ConfigError, PawlError
from pawl.core.model.settings.config import Config
from pawl.core.model.text import single_line


async def loader_for(
    reference: str, path: Path | None, warn: Callable[[str], None]
) -> Callable[..., Config] | None:
    """Return the `load` argument of `open_session` for a plan or a run (see `select_run`): None,
    unless it is a rollback. `warn` is called once for each problem."""
    try:
        async with wiring.open_session(path, offline=True, load=load_essential_config) as session:
            plan, _ = select_run(session.journal, reference, session.clock.now())
    except PawlError:  # The command meets the same error, and reports it with all others.
        return None
    return partial(load_rollback_config, cache(warn)) if plan.is_rollback else None


def load_rollback_config(warn: Callable[[str], None], path: Path, *, offline: bool) -> Config:
    """Load a pawl.yaml, and omit each optional setting that is invalid or names an invalid file."""
    config = load_essential_config(path, offline=offline, warn=warn)

    def is_broken(setting: str, load: Callable[[], object]) -> bool:
        try:
            load()
        except ConfigError as error:
            warn(f"pawl ignores `{setting}`, which has an error: {single_line(str(error))}")
            return True
        return False

    try:
        waivers.load(config.findings.waivers)
    except ConfigError as error:
        warn(f"pawl ignores the invalid waivers: {single_line(str(error))}")
    findings, metrics = config.findings, config.metrics
    if is_broken("findings.corrections", lambda: release_data_for(config)):
        findings = replace(findings, corrections="")
    if findings.addons and is_broken("findings.addons", lambda: load_addon_table(findings.addons)):
        findings = replace(findings, addons=())
    if is_broken("findings.owners", lambda: load_ownership(config.findings.owners)):
        findings = replace(findings, owners="")
    if metrics and is_broken("metrics", lambda: load_rules(metrics.rules)):
        return replace(config, findings=findings, metrics=None)
    return replace(config, findings=findings)
