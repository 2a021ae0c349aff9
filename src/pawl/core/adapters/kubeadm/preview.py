"""Computes what the steps of a plan do to kubeadm's objects, without changing them."""

from collections.abc import Iterable, Sequence
from copy import deepcopy
from dataclasses import dataclass, field

from pawl.core.adapters.kube import kubeadm_config
from pawl.core.adapters.kube.client import KubeBusy, KubeClient, KubeRefused
from pawl.core.adapters.kubeadm import commands, objects
from pawl.core.adapters.kubeadm.rendering import Renderer
from pawl.core.formats import kubeadm_objects
from pawl.core.formats.diffs import Json, object_diff
from pawl.core.formats.kubeadm_objects import (
    CLUSTER_CONFIGURATION,
    KUBEADM_CONFIG,
    KUBELET_CONFIG_MAP,
    Objects,
)
from pawl.core.model.actions import SetAddOnImages, SyncKubeadmConfig, UpgradeAddOns
from pawl.core.model.changes import ObjectUpdate
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.add_ons import KUBEADM_ADD_ONS, differs_from_kubeadm, kubeadm_release
from pawl.core.model.facts.images import image_of
from pawl.core.model.facts.workloads import AddOn
from pawl.core.model.plan import Plan, Step
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.ports.hosts import KubeadmPart


@dataclass
class Preview:
    """Predicts consecutive steps. Each one starts from the objects that the previous one leaves.

    `hosts` are the control plane hosts, which may have saved objects.
    """

    client: KubeClient
    renderer: Renderer
    saved: objects.SavedObjects
    plan: Plan
    hosts: Sequence[str]
    _objects: dict[str, Json | None] = field(default_factory=dict)

    async def updates(self, step: Step) -> list[ObjectUpdate]:
        action = step.action
        if isinstance(action, UpgradeAddOns):
            return [
                await self._upgrade(step, name, action.target)
                if action.host or await self.renderer.can_run(action.target)
                else await self._retag(step, workload, action.target)
                for workload, name in KUBEADM_ADD_ONS.items()
                if workload in action.old and (await self._read([workload]))[workload]
            ]
        if isinstance(action, SetAddOnImages):
            return [await self._revert_add_on(step, action)]
        if not isinstance(action, SyncKubeadmConfig):
            return []
        config = (await self._read([KUBEADM_CONFIG]))[KUBEADM_CONFIG]
        if not (text := (config or {}).get("data", {}).get(CLUSTER_CONFIGURATION)):
            return []
        current = kubeadm_config.parse_state(text).version
        if action.target and current and Version.parse(current) > Version.parse(action.target):
            return [await self._edit_config(step, action, is_lower=True)]
        if action.host or (action.target and not self.plan.is_rollback):
            return [await self._apply(step, action, current)]
        return [await self._edit_config(step, action, is_lower=False)]

    async def overwritten(self, host: str, version: str) -> ObjectUpdate | None:
        """Return the update that reverts the `kubeadm upgrade apply` of a step that pawl 0.6 did
        not complete, or None if there is none. Later changes of the operator stay."""
        for saved in await self.saved.on_host(host, "apply"):
            if saved.overwritten and saved.update.version == version:
                written = await self._written_by_kubeadm(saved.update)
                live = await self._read(written.after)
                after = kubeadm_objects.reverted(live, written)
                return ObjectUpdate(before=live, after={k: v for k, v in after.items() if v})
        return None

    async def _written_by_kubeadm(self, saved: ObjectUpdate) -> ObjectUpdate:
        """Return the update that `kubeadm upgrade apply` made in place of a saved one."""
        if self.plan.is_rollback and not await self.renderer.can_run(saved.version):
            # Every change since then counts as kubeadm's, and the plan shows its reversal.
            live = await self._read(saved.after)
            return ObjectUpdate(before=saved.before, after={k: v for k, v in live.items() if v})
        inputs = {name: saved.before.get(name) for name in commands.CONFIG_MAPS}
        _, written = await self.renderer.outputs("", "apply", saved.version, inputs)
        for subject, content in written.items():
            (written[subject],) = await objects.with_defaults(self.client, subject, content)
        return ObjectUpdate(before=saved.before, after=written)

    async def _apply(self, step: Step, action: SyncKubeadmConfig, current: str) -> ObjectUpdate:
        """Predict the cluster-wide part of `kubeadm upgrade apply`. If kubeadm can run neither on a
        host nor on this machine, only the version and the bindings change."""
        if action.host or await self.renderer.can_run(action.target):
            inputs = await self._read(commands.CONFIG_MAPS)
            if not (inputs[KUBELET_CONFIG_MAP] or {}).get("data", {}).get("kubelet"):
                raise StepFailed(
                    "the ConfigMap kube-system/kubelet-config is missing or empty, so kubeadm "
                    "would reset its settings"
                )
            update = await self._upgrade(step, "apply", action.target)
        else:
            update = await self._edit_config(step, action, is_lower=False)
        before, after = dict(update.before), dict(update.after)
        minors = Minor.parse(current or action.target), Minor.parse(action.target)
        bindings = kubeadm_objects.needed_bindings(*minors, for_new_machines=not action.host)
        for subject, found in (await self._read(bindings)).items():
            if found is None:
                before[subject], after[subject] = None, bindings[subject]
        return self._update(step, "apply", action.target, before, after, update.conflicts)

    async def _retag(self, step: Step, workload: str, version: str) -> ObjectUpdate:
        """Predict an add-on's upgrade without kubeadm, which changes only its image."""
        live = await self._read([workload, KUBEADM_CONFIG])
        text = (live.pop(KUBEADM_CONFIG) or {}).get("data", {}).get(CLUSTER_CONFIGURATION, "")
        config, name = kubeadm_config.parse_state(text), KUBEADM_ADD_ONS[workload]
        content = deepcopy(live[workload] or {})
        container = kubeadm_objects.main_container(content, name)
        add_on = AddOn(workload=workload, images=((name, container["image"]),))
        if differs_from_kubeadm(add_on, config, Version.parse(version)):
            release = kubeadm_release(workload, config, Version.parse(version))
            container["image"] = image_of(container["image"], release)
        after = {workload: kubeadm_objects.with_rollout_delay(workload, content)}
        return self._update(step, name, version, live, after, {})

    async def _read(self, subjects: Iterable[str]) -> dict[str, Json | None]:
        subjects = list(subjects)
        missing = [subject for subject in subjects if subject not in self._objects]
        self._objects |= await objects.read(self.client, missing)
        return {subject: self._objects[subject] for subject in subjects}

    async def _upgrade(self, step: Step, part: KubeadmPart, version: str) -> ObjectUpdate:
        inputs = await self._read(commands.CONFIG_MAPS)
        older, new = await self.renderer.outputs(step.action.host, part, version, inputs)
        live = await self._read(new)
        base = kubeadm_objects.closest([*older, new], live)
        after, conflicts = dict[str, Json](), dict[str, tuple[str, ...]]()
        for subject, content in new.items():
            old = base.get(subject)
            if found := live[subject]:
                if old and old != content:  # Otherwise a default would count as the operator's.
                    old, content = await objects.with_defaults(self.client, subject, old, content)
                merged, fields = kubeadm_objects.upgraded(subject, old, found, content)
                after[subject] = await self._validated(subject, found, merged)
                conflicts |= {subject: tuple(fields)} if fields else {}
            elif old is None or part == "apply":  # `kubeadm upgrade apply` creates it again.
                after[subject] = content
        return self._update(step, part, version, live, after, conflicts)

    async def _validated(self, subject: str, live: Json, merged: Json) -> Json:
        if not object_diff(live, merged):
            return live
        try:
            return await objects.as_stored(self.client, subject, merged)
        except KubeBusy:
            raise
        except KubeRefused as error:
            raise StepFailed(
                f"a dry run of the update of {subject} failed: {error.failure.message}"
            ) from error

    async def _revert(
        self, part: str, subject: str, configured: str = ""
    ) -> tuple[Objects, dict[str, Json]]:
        """Return the live objects, and the objects without the upgrades to minor versions above the
        plan's target. Without saved objects, as after a run of pawl 0.5, they are the same.
        `configured` is the version in kubeadm-config."""
        target = minor_of(self.plan.target.kubernetes)
        newer = []
        for saved in await self.saved.load(self.hosts, part):
            if saved.overwritten and saved.update.version == configured:
                newer.append(await self._written_by_kubeadm(saved.update))
            elif target and Minor.parse(saved.update.version) > target:
                newer.append(saved.update)
        live = await self._read({subject, *(name for update in newer for name in update.after)})
        result = live
        for update in newer:
            result = kubeadm_objects.reverted(result, update)
        return live, {name: deepcopy(found) for name, found in sorted(result.items()) if found}

    async def _revert_add_on(self, step: Step, action: SetAddOnImages) -> ObjectUpdate:
        part, images = KUBEADM_ADD_ONS[action.workload], dict(action.images)
        live, after = await self._revert(part, action.workload)
        if workload := after.get(action.workload):
            for container in workload["spec"]["template"]["spec"]["containers"]:
                container["image"] = images.get(container["name"], container["image"])
        return self._update(step, part, "", live, after, {})

    async def _edit_config(
        self, step: Step, action: SyncKubeadmConfig, *, is_lower: bool
    ) -> ObjectUpdate:
        """Predict a change of kubeadm-config that pawl makes without kubeadm."""
        live: Objects = await self._read([KUBEADM_CONFIG])
        after = {KUBEADM_CONFIG: deepcopy(live[KUBEADM_CONFIG] or {})}
        if is_lower:
            text = after[KUBEADM_CONFIG]["data"][CLUSTER_CONFIGURATION]
            configured = kubeadm_config.parse_state(text).version
            live, after = await self._revert("apply", KUBEADM_CONFIG, configured)
        data = after[KUBEADM_CONFIG]["data"]
        text = data[CLUSTER_CONFIGURATION]
        if action.flags:
            text = kubeadm_config.with_api_server_flags(text, action.flags)
        if action.target:
            edit = kubeadm_config.for_rollback if is_lower else kubeadm_config.for_version
            text = edit(text, action.target)
        data[CLUSTER_CONFIGURATION] = text
        return self._update(step, "apply", action.target, live, after, {})

    def _update(
        self,
        step: Step,
        part: str,
        version: str,
        before: Objects,
        after: dict[str, Json],
        conflicts: dict[str, tuple[str, ...]],
    ) -> ObjectUpdate:
        self._objects |= after
        return ObjectUpdate(
            step=step.id,
            part=part,
            version=version,
            before=dict(before),
            after=after,
            conflicts=conflicts,
        )
