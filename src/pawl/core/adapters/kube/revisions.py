"""Finds the StatefulSets that a controller manager from before `REVISION_FORMAT_CHANGED` restarts.

Deployments compare their templates by meaning, and DaemonSets also accept a pod's template
generation, so neither is affected.
"""

import asyncio
from typing import Any

from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import IgnoredResponse
from pawl.core.adapters.kube.paths import namespaced_path, segment
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.workloads import ForcedRestart
from pawl.core.model.kube.kinds import PATHS

Json = dict[str, Any]
MAX_CONCURRENT_DRY_RUNS = 16
"""A webhook without a backend can delay each request by its timeout, 10 s by default."""


async def forced_restarts(client: KubeClient) -> list[ForcedRestart]:
    """Implement `Kube.forced_restarts`."""
    limit = asyncio.Semaphore(MAX_CONCURRENT_DRY_RUNS)

    async def check(item: Json) -> ForcedRestart | None:
        meta, spec = item["metadata"], item["spec"]
        strategy = spec.get("updateStrategy", {})
        pods = spec["replicas"] - strategy.get("rollingUpdate", {}).get("partition", 0)
        name = item.get("status", {}).get("updateRevision")
        if strategy.get("type") == "OnDelete" or pods <= 0 or not name:
            return None
        revisions = f"/apis/apps/v1/namespaces/{segment(meta['namespace'])}/controllerrevisions"
        async with limit:
            match await client.find(f"{revisions}/{segment(name)}", Json):
                case {"data": {"spec": {"template": {"metadata": {"creationTimestamp": _}}}}}:
                    return None
            denial = await _pod_denial(client, item)
        workload = f"{meta['namespace']}/StatefulSet/{meta['name']}"
        return ForcedRestart(workload=workload, pods=pods, replicas=spec["replicas"], denial=denial)

    items = await client.list_all(PATHS["StatefulSet"], Json)
    return [found for found in await asyncio.gather(*map(check, items)) if found]


async def _pod_denial(client: KubeClient, item: Json) -> str:
    """Send the first pod that the controller would replace as a dry run, and return the error."""
    meta, spec, template = item["metadata"], item["spec"], item["spec"]["template"]
    name = f"{meta['name']}-{spec.get('ordinals', {}).get('start', 0) + spec['replicas'] - 1}"
    claims = [claim["metadata"]["name"] for claim in spec.get("volumeClaimTemplates", ())]
    volumes = [v for v in template["spec"].get("volumes", ()) if v["name"] not in claims]
    volumes += [{"name": c, "persistentVolumeClaim": {"claimName": f"{c}-{name}"}} for c in claims]
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "controller": True}
    owner |= {"name": meta["name"], "uid": meta["uid"]}
    pod = {
        "metadata": template["metadata"] | {"name": name, "ownerReferences": [owner]},
        "spec": template["spec"] | {"volumes": volumes},
    }
    path = namespaced_path(meta["namespace"], "Pod")
    try:
        await client.send("POST", path, pod, IgnoredResponse, dry_run=True)
    except KubeRefused as error:
        message = error.failure.message or str(error)
        if isinstance(error, Unreachable) and "failed calling webhook" not in message:
            raise
        # The API server checks the quota and the name last, and the old pod's deletion frees both.
        return "" if error.code == 409 or "exceeded quota" in message else message
    return ""
