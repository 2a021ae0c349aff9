"""Renew a control plane node's certificates with the kubeadm that is installed on it."""

from __future__ import annotations

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.actions import RenewCertificates
from pawl.core.model.errors import StepFailed
from pawl.core.steps.executors import performs


@performs(RenewCertificates)
async def renew_certificates(action: RenewCertificates, ctx: Context) -> str:
    kubeadm = ctx.ports.kubeadm
    if kubeadm is None:
        raise StepFailed("`layout.kind` is no longer kubeadm. Create a new plan with `pawl plan`.")
    async with gate.destructive(ctx, "renew-certificates", action.host, ()) as permit:
        await kubeadm.renew(action.host, permit.epoch)
    return f"renewed the certificates of {action.host}; each component loads them when it restarts."
