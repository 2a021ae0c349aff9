"""Reads the Warning events of the pods that a stopped run names."""

import re
from collections.abc import Iterable

import anyio

from pawl.core.model.errors import PawlError
from pawl.core.model.redaction import redact
from pawl.core.model.text import single_line
from pawl.core.ports.kube import Kube
from pawl.core.ports.pod import Pod

MAX_PODS = 3
MAX_LENGTH = 400
TIMEOUT_SECONDS = 3.0


async def latest_warnings(kube: Kube, pods: Iterable[Pod], message: str) -> list[str]:
    """Return a line with the latest Warning event of each stuck pod that a message names, directly
    or by its workload. Events that cannot be read are omitted."""
    words = {word.rstrip(".") for word in re.findall(r"[\w./-]+", message)}
    stuck = [p for p in pods if p.terminating or not (p.ready or p.finished)]
    named = [p for p in stuck if not words.isdisjoint((p.name, f"{p.namespace}/{p.name}"))]
    named += (p for p in stuck if p.workload in words and p not in named)
    lines = []
    with anyio.move_on_after(TIMEOUT_SECONDS):
        for pod in named[:MAX_PODS]:
            try:
                event = await kube.latest_warning(pod)
            except PawlError:
                continue
            if event:
                text = single_line(redact(event))[:MAX_LENGTH]
                lines.append(f"Latest Warning event of pod {pod.namespace}/{pod.name}: {text}")
    return lines
