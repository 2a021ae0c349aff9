"""Manages the lab machines of one role as a machine group, for pawl's `command` driver.

    python -m lab.groups LAB ROLE publish VERSION | surge SIZE | retire ID true|false

Each command rewrites the group's listing, so that pawl can poll it cheaply with `cat`.
"""

import json
import secrets
import sys
from pathlib import Path
from typing import cast

import yaml

from lab.cluster import Lab
from lab.labs import open_lab
from lab.spec import LabRole, MachineSpec
from lab.store import write


def use_groups(lab: Lab, config: Path, *roles: LabRole) -> None:
    """Edit a pawl.yaml so that pawl replaces the machines with these roles."""
    settings = yaml.safe_load(config.read_text())
    if "etcd" in roles:
        members = (host for host in settings["hosts"] if "etcd" in host["roles"])
        settings["etcd"]["endpoints"] = [f"https://{host['address']}:2379" for host in members]
    settings["hosts"] = [host for host in settings["hosts"] if host["roles"][0] not in roles]
    settings["groups"] = []
    for role in roles:
        group = LabGroup(lab, role)
        group.create()
        command = [sys.executable, "-m", "lab.groups", lab.name, role]
        commands = {
            "list": ["cat", str(group.listing)],
            "retire": [*command, "retire", "{id}", "{shrink}"],
            "surge": [] if role == "etcd" else [*command, "surge", "{size}"],
        }
        publish = [*command, "publish", "{version}"]
        settings["groups"].append(
            {"name": role, "role": role, "command": commands, "publish": publish}
        )
    write(config, yaml.safe_dump(settings, sort_keys=False), 0o600)


class LabGroup:
    """The machines of one role. The group's template consists only of a version."""

    def __init__(self, lab: Lab, role: LabRole) -> None:
        self._lab, self._role = lab, role
        self._product = "etcd" if role == "etcd" else "kubernetes"
        self.listing = lab.dir.path / "groups" / f"{role}.json"
        self._fault = self.listing.with_suffix(".fault")

    def create(self) -> None:
        """Adopt the existing machines, and use the version of the first one as the template."""
        machines = self._machines()
        self._save(machines[0].versions[self._product], len(machines))

    def publish(self, version: str) -> None:
        self._save(version, self._load()[1])

    def break_next_member(self) -> None:
        """Make etcd exit on the next machine, after `kubeadm join` has added its member."""
        self._fault.touch()

    def surge(self, size: int) -> None:
        version, _ = self._load()
        self._save(version, size)
        for _ in range(size - len(self._machines())):
            name = f"{self._role}-{secrets.token_hex(3)}"
            flags = {"etcd": ("--no-such-flag",)} if self._fault.exists() else {}
            self._fault.unlink(missing_ok=True)
            self._lab.add(name, self._role, versions={self._product: version}, flags=flags)
        self._save(version, size)

    def retire(self, machine_id: str, *, shrink: bool) -> None:
        """Delete a machine. A new etcd machine takes over the old one's name, disk and address."""
        version, size = self._load()
        (name,) = (m.name for m in self._machines() if _machine_id(m) == machine_id)
        self._save(version, size - shrink, terminating=name)
        if self._role == "etcd":
            self._lab.replace(name, versions={"etcd": version})
        else:
            self._lab.remove(name)
        self.surge(size - shrink)

    def _machines(self) -> list[MachineSpec]:
        return [m for m in self._lab.dir.machines() if m.role == self._role]

    def _load(self) -> tuple[str, int]:
        listing = json.loads(self.listing.read_text())
        return listing["revision"], listing["size"]

    def _save(self, version: str, size: int, terminating: str = "") -> None:
        machines = [
            {
                "id": _machine_id(m),
                "name": m.name,
                "address": str(self._lab.spec.network.address(m.role, m.slot)),
                "outdated": m.versions[self._product] != version,
                "terminating": m.name == terminating,
            }
            for m in self._machines()
        ]
        write(self.listing, json.dumps({"size": size, "revision": version, "machines": machines}))


def _machine_id(machine: MachineSpec) -> str:
    return machine.identity[:12] if machine.role == "etcd" else machine.name


def main(lab: str, role: str, *command: str) -> None:
    group = LabGroup(open_lab(lab), cast(LabRole, role))
    match command:
        case ("publish", version):
            group.publish(version)
        case ("surge", size):
            group.surge(int(size))
        case ("retire", machine_id, shrink):
            group.retire(machine_id, shrink=shrink == "true")
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main(*sys.argv[1:])
