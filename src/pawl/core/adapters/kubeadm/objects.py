"""Reads and writes the objects that kubeadm manages, and saves them on a host for a rollback."""

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.adapters.kube.client import CONFLICT_ATTEMPTS, KubeBusy, KubeClient, KubeRefused
from pawl.core.adapters.kube.paths import object_path, segment
from pawl.core.formats.diffs import Json, comparable, object_diff
from pawl.core.formats.kubeadm_objects import KUBEADM_CONFIG, Objects
from pawl.core.model.changes import ObjectUpdate, UnannouncedChange
from pawl.core.model.errors import ChangedOutside, StepFailed, Temporary, Unreachable
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.version import Version

SAVED_UPDATES = 8
"""The number of upgrades whose objects a host keeps."""


def _path(subject: str) -> str:
    *namespace, kind, name = subject.split("/")
    return object_path(namespace[0], kind, name) if namespace else f"{PATHS[kind]}/{segment(name)}"


async def read(client: KubeClient, subjects: Iterable[str]) -> dict[str, Json | None]:
    found = {subject: await client.find(_path(subject), Json) for subject in subjects}
    return {subject: each and comparable(each) for subject, each in found.items()}


async def as_stored(client: KubeClient, subject: str, content: Json) -> Json:
    """Return an existing object as the API server would store it after an update to `content`,
    with the defaults and the changes of admission webhooks. Raises `KubeRefused`."""
    return comparable(await client.send("PUT", _path(subject), content, Json, dry_run=True))


async def with_defaults(client: KubeClient, subject: str, *contents: Json) -> Sequence[Json]:
    """Return all `contents` as stored, or all as they are if the API server rejects one. It does if
    the operator has changed an immutable field, such as a Service's address."""
    try:
        return [await as_stored(client, subject, content) for content in contents]
    except KubeBusy:
        raise
    except KubeRefused:
        return contents


async def write(client: KubeClient, before: Objects, after: Objects) -> None:
    """Change the objects from `before` to `after`. Raises `Temporary` if one has changed since.

    A workload is written last and in one request, so every new pod has all of its settings. The
    versions in the workloads and in kubeadm-config therefore show that nothing is left to write.
    """
    for subject in sorted(after, key=lambda name: name in (*KUBEADM_ADD_ONS, KUBEADM_CONFIG)):
        if (content := after[subject]) and object_diff(before.get(subject), content):
            await _replace(client, subject, before.get(subject), content)


async def _replace(client: KubeClient, subject: str, before: Json | None, after: Json) -> None:
    path = _path(subject)
    for _ in range(CONFLICT_ATTEMPTS):  # A controller can update the status in between.
        found = await client.find(path, Json)
        if object_diff(before, found):
            break
        if found is None:
            request = "POST", path.rpartition("/")[0], after
        else:
            version = {"resourceVersion": found["metadata"]["resourceVersion"]}
            request = "PUT", path, after | {"metadata": after["metadata"] | version}
        if await client.done(*request, 409):
            return
    # An autoscaler, or pawl's own write whose response was lost, is no tool to stop.
    if before and all([await differences(client, {subject: each}) for each in (before, after)]):
        raise ChangedOutside(UnannouncedChange(subject=subject, diff=(), foreign_at=time.time()))
    raise Temporary(f"{subject} has changed since it was read.", delay=1.0)


async def differences(client: KubeClient, expected: Objects) -> list[UnannouncedChange]:
    """Compare the live objects with their expected content."""
    changes = []
    for subject, found in (await read(client, expected)).items():
        content = expected[subject]
        if found and content and "replicas" in found.get("spec", {}):  # An autoscaler sets them.
            found["spec"]["replicas"] = content["spec"]["replicas"]
        if diff := object_diff(content, found):
            changes.append(UnannouncedChange(subject=subject, diff=diff))
    return changes


class SavedUpdate(msgspec.Struct, frozen=True):
    """An update in a host's file. Only pawl 0.6 has set `overwritten`, while it let kubeadm replace
    the objects (`Preview.overwritten`)."""

    update: ObjectUpdate
    overwritten: bool = False


@dataclass(frozen=True)
class SavedObjects:
    """The files in which hosts keep the objects from before and after each upgrade. Only root can
    write them, unlike a record in the cluster or in a shared journal."""

    hosts: SshHosts
    directory: str

    async def load(self, hosts: Iterable[str], part: str) -> list[SavedUpdate]:
        """Return the updates on the reachable hosts, newest version first."""
        saved = []
        for host in hosts:
            with suppress(StepFailed, Unreachable):
                saved += await self.on_host(host, part)
        return sorted(saved, key=lambda each: Version.parse(each.update.version), reverse=True)

    async def on_host(self, host: str, part: str) -> list[SavedUpdate]:
        return _decode(await self.hosts.read_file(host, self._file(part)))

    async def save(self, host: str, part: str, update: ObjectUpdate, epoch: int) -> None:
        """Add an update to a host's file. If the update repeats an interrupted one, the objects
        that it no longer changes keep their first record."""
        text = await self.hosts.read_file(host, self._file(part))
        by_version = {each.update.version: each for each in _decode(text)}
        before, after = dict(update.before), dict(update.after)
        if earlier := by_version.pop(update.version, None):
            for subject, content in earlier.update.after.items():
                if before.get(subject) == after.get(subject):
                    before[subject], after[subject] = earlier.update.before.get(subject), content
        saved = SavedUpdate(msgspec.structs.replace(update, before=before, after=after))
        kept = [*by_version.values(), saved][-SAVED_UPDATES:]
        if kept != _decode(text):
            await self.hosts.write_file(
                host, self._file(part), text, msgspec.json.encode(kept).decode(), epoch
            )

    def _file(self, part: str) -> str:
        return f"{self.directory}/{part}.json"


def _decode(text: str | None) -> list[SavedUpdate]:
    """Decode a host's file. A damaged one must not prevent an upgrade or a rollback."""
    try:
        return decode_json(text or "[]", list[SavedUpdate])
    except msgspec.DecodeError:
        return []
