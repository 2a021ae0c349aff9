"""Runs a lab machine for each EC2 instance in moto.

A machine's version comes only from the S3 object that its user data names at its launch. If that
object is missing or has another hash, the instance runs but its machine never boots.
"""

import json
import re
import threading
import time
from base64 import b64decode
from collections import defaultdict
from collections.abc import Callable
from itertools import cycle
from typing import Any

import boto3
from moto.ec2.models.instances import InstanceState

from lab.cluster import Lab
from lab.immutable.boot_files import read_versions
from lab.immutable.elb import Elb
from lab.machines.addressing import capacity
from lab.spec import LabRole

_TRANSITIONS = {"stopped": ("stopping", 64), "terminated": ("shutting-down", 32)}
"""The name and code of the state that EC2 reports while the machine is still shutting down."""
_ROLES = {"etcd": "etcd", "master": "control-plane", "worker": "worker"}
"""The role of an instance whose tag `Name` contains this word, in a module other than the lab's."""
_UNUSED_HOSTS = range(200, 250)
"""Host numbers for the primary interface of etcd instances that serve on a second interface."""


class Instances:
    """Boots and shuts down machines, with one thread for each running instance."""

    def __init__(self, lab: Lab, elb: Elb) -> None:
        self._lab, self._elb, self._network = lab, elb, lab.spec.network
        self._s3, self._spec = boto3.client("s3"), lab.spec
        self._flags: dict[str, tuple[str, ...]] = {}
        """The flags that a subclass overrides, by component."""
        self._threads: dict[str, threading.Thread] = {}
        self._final_states: dict[str, Any] = {}
        self._slots = {role: cycle(range(capacity(role))) for role in ("control-plane", "worker")}
        self._unused_hosts = cycle(_UNUSED_HOSTS)
        self._members = {
            str(self._network.address(m.role, m.slot)): m.name
            for m in lab.dir.machines()
            if m.role == "etcd"
        }
        self._member_locks: dict[str, threading.Lock] = defaultdict(threading.Lock)

    def update(self, instance: Any) -> None:
        """Start the machine of a new moto instance, or update the state of one that is stopping."""
        thread = self._threads.get(instance.id)
        if thread is None:
            if instance.state == "running" and (role := self._role(instance)):
                self._threads[instance.id] = self._launch(instance, role)
        elif thread.is_alive():
            if instance.state in _TRANSITIONS:
                self._final_states[instance.id] = instance._state
                instance._state = InstanceState(*_TRANSITIONS[instance.state])
        elif instance.state != "running":
            del self._threads[instance.id]
            if instance.state not in _TRANSITIONS:
                instance._state = self._final_states.pop(instance.id)

    def assign_member_address(self, interface: Any) -> None:
        """Give a network interface named "...-etcd-N" the lab address of that member."""
        _, found, slot = _tag(interface, "Name").rpartition("-etcd-")
        if found:
            _set_address(interface, self._network.address("etcd", int(slot)))

    def _role(self, instance: Any) -> Any:
        if self._spec.root_module:
            words = re.split("[ -]", _tag(instance, "Name"))
            return next((_ROLES[word] for word in words if word in _ROLES), None)
        return _user_data(instance)["role"]

    def _launch(self, instance: Any, role: LabRole) -> threading.Thread:
        if role == "etcd":
            address = instance.private_ip
            if address not in self._members:
                address = self._network.hosts[next(self._unused_hosts)]
            thread = threading.Thread(target=self._run_member, args=(instance,))
        else:
            taken = {m.slot for m in self._lab.dir.machines() if m.role == role}
            candidates = (next(self._slots[role]) for _ in range(capacity(role)))
            slot = next(slot for slot in candidates if slot not in taken)
            address = self._network.address(role, slot)
            thread = threading.Thread(target=self._run_node, args=(instance, role, slot))
        _set_address(instance.nics[0], address)
        thread.start()
        return thread

    def _versions(self, instance: Any) -> dict[str, str]:
        return read_versions(self._s3, _user_data(instance))

    def _node_name(self, instance: Any) -> str:
        return str(instance.private_dns_name.partition(".")[0])

    def _run_node(self, instance: Any, role: LabRole, slot: int) -> None:
        if not (versions := self._versions(instance)):
            return
        name = self._node_name(instance)
        flags = [f"--provider-id=aws:///{instance.placement.zone}/{instance.id}"]
        if self._spec.cloud_controller:
            flags.append("--cloud-provider=external")
        if role == "worker":
            flags.append("--node-labels=node.kubernetes.io/role=worker")
        else:
            flags.append("--node-labels=node.kubernetes.io/role=master")
            flags.append("--register-with-taints=node-role.kubernetes.io/master=:NoSchedule")
        all_flags = {"kubelet": tuple(flags), **self._flags}
        self._lab.add(name, role, slot=slot, versions=versions, flags=all_flags)
        # Auto Scaling removes an instance from its load balancer before the shutdown.
        _sleep_while(lambda: instance.state == "running" or self._elb.routes_to(instance.id))
        self._lab.remove(name)

    def _run_member(self, instance: Any) -> None:
        """Run etcd while its volume and interface are attached. Detaching one cuts the power."""

        def member() -> str | None:
            addresses = (interface.private_ip_address for interface in [*instance.nics.values()])
            return next((self._members[a] for a in addresses if a in self._members), None)

        def is_attached() -> bool:
            return bool(member()) and any(
                d.endswith("df") for d in [*instance.block_device_mapping]
            )

        versions = read_versions(self._s3, _user_data(instance))
        _sleep_while(lambda: instance.state == "running" and not is_attached())
        name = member()
        if instance.state != "running" or not versions or name is None:
            return
        with self._member_locks[name]:
            self._lab.replace(name, versions=versions)
            _sleep_while(lambda: instance.state == "running" and is_attached())
            self._lab.power_off(name, gracefully=is_attached())


def _set_address(interface: Any, address: object) -> None:
    interface.private_ip_address = str(address)
    interface.private_ip_addresses = [{"Primary": True, "PrivateIpAddress": str(address)}]


def _tag(resource: Any, key: str) -> str:
    return next((tag["value"] for tag in resource.get_tags() if tag["key"] == key), "")


def _user_data(instance: Any) -> Any:
    return json.loads(b64decode(str(instance.user_data)))


def _sleep_while(condition: Callable[[], bool]) -> None:
    while condition():
        time.sleep(0.1)
