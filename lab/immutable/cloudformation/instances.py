"""Runs a lab machine for each instance of the stack in deploy/aws/trial.

The user data is a shell script that does not run here. A machine takes its role and version from
the script's variables, and then boots the lab's own image.
"""

import re
import time
from base64 import b64decode
from typing import Any

from lab.immutable.instances import Instances


class StackInstances(Instances):
    def _role(self, instance: Any) -> Any:
        return _variables(instance)["ROLE"]

    def _versions(self, instance: Any) -> dict[str, str]:
        return {"kubernetes": _variables(instance)["VERSION"]}

    def _run_member(self, instance: Any) -> None:
        """Run the only etcd member, whose data is on its root volume."""
        (name,) = self._members.values()
        self._lab.replace(name)
        while instance.state == "running":
            time.sleep(0.1)
        self._lab.power_off(name)


def _variables(instance: Any) -> dict[str, str]:
    script = b64decode(str(instance.user_data)).decode()
    return dict(re.findall(r"^([A-Z_]+)=(.*)$", script, re.MULTILINE))
