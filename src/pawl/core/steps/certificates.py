"""Renew a control plane node's certificates with the kubeadm that is installed on it."""

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.actions import RenewCertificates
from pawl.core.model.facts import certificates
from pawl.core.steps.executors import performs
from pawl.core.steps.kubeadm import require_kubeadm


@performs(RenewCertificates)
async def renew_certificates(action: RenewCertificates, ctx: Context) -> str:
    kubeadm = require_kubeadm(ctx)
    directory = certificates.directory(action.host, ctx.state)
    async with gate.destructive(ctx, "renew-certificates", action.host, ()) as permit:
        await kubeadm.renew(action.host, directory, permit.epoch)
    return f"renewed the certificates of {action.host}; each component loads them when it restarts."
