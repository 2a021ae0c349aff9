"""Load and validate a verification pack, which is a YAML file of user-defined checks."""

from pathlib import Path

from pawl.core.adapters.config import structure
from pawl.core.adapters.yaml_file import read
from pawl.core.model.errors import ConfigError
from pawl.core.verify.analysis.pack import Pack, problems


def load_pack(path: Path) -> Pack:
    """Load a YAML file of user-defined verification checks. Raise `ConfigError` listing every
    problem in the file."""
    data = read(path, Pack)
    found = structure.problems_of(data, Pack)
    if not found:
        pack = structure.convert(data, Pack)
        found = problems(pack)
        for check in pack.checks:
            if check.k6 and not (path.parent / check.k6).is_file():
                found.append(f"{check.name}: no script at {path.parent / check.k6}")
    if found:
        raise ConfigError(str(path), found)
    return pack
