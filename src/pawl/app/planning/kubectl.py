"""Read the version of the workstation's kubectl."""

import os
import re
from pathlib import Path

from pawl.core.adapters.packs import commands
from pawl.core.model.settings.config import Config
from pawl.core.model.version import Minor

TIMEOUT_SECONDS = 10.0
_VERSION = re.compile(r'"gitVersion": *"v([0-9]{1,9}\.[0-9]{1,9})\.')


async def installed_kubectl(config: Config) -> Minor | None:
    """Return the minor version of $PAWL_KUBECTL, which defaults to the kubectl on the PATH.

    Returns None if kubectl prints no version, the variable is empty or the cluster is simulated.
    """
    binary = os.environ.get("PAWL_KUBECTL", "kubectl")
    if not binary or config.simulator is not None:
        return None
    command = (binary, "version", "--client", "-o", "json")
    result = await commands.run(command, Path.cwd(), {}, TIMEOUT_SECONDS)
    found = _VERSION.search(result.output)  # Warnings may precede the JSON.
    return Minor.parse(found[1]) if found else None
