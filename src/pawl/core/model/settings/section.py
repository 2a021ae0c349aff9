"""The base class and field types shared by all sections of pawl.yaml."""

from typing import Annotated

import msgspec
from msgspec import Meta

from pawl.core.model.durations import SETTING_PATTERN

Duration = Annotated[float, Meta(extra_json_schema={"pattern": SETTING_PATTERN})]
"""A number of seconds, which a file may also write with units, such as `90s` or `1h30m`."""
Seconds = Annotated[Duration, Meta(ge=0)]
Port = Annotated[int, Meta(ge=1, le=65535)]
NodeCount = Annotated[int, Meta(ge=1)] | Annotated[str, Meta(pattern=r"^(100|[1-9][0-9]?)%$")]
"""A number of nodes, or a percentage of a pool such as `10%`."""
NODE_COUNT_FORMAT = "integer ≥ 1, or percentage from 1% to 100%"

LocalPath = Annotated[str, Meta(extra={"local": "path"})]
"""A path on the system that runs pawl. Relative paths start at the directory of pawl.yaml."""
LocalFile = Annotated[str, Meta(extra={"local": "file"})]
"""A local path that must be an existing file."""
AccessFile = Annotated[str, Meta(extra={"local": "access"})]
"""A local file that must exist for commands that connect to the cluster."""
SecretFile = Annotated[str, Meta(extra={"local": "secret"})]
"""A local file that must exist for cluster access and be readable only by its owner."""


class Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Base class for configuration sections. Rejects unknown keys to catch misspelled settings."""
