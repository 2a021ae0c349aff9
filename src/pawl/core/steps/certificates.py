"""Renew a control plane node's certificates with the kubeadm that is installed on it."""

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.actions import RenewCertificates
from pawl.core.model.facts import certificates
from pawl.core.model.version import minor_of
from pawl.core.model.version_table import KUBEADM_CLUSTER_ADMINS_MIGRATION
from pawl.core.steps.executors import performs


@performs(RenewCertificates)
async def renew_certificates(action: RenewCertificates, ctx: Context) -> str:
    directory = certificates.directory(action.host, ctx.state)
    async with gate.destructive(ctx, "renew-certificates", action.host, ()) as permit:
        kubeadm = await ctx.ports.hosts.renew_certificates(action.host, directory, permit.epoch)
        if minor_of(kubeadm) == KUBEADM_CLUSTER_ADMINS_MIGRATION:
            await ctx.ports.kube.bind_cluster_admins()
    return f"renewed the certificates of {action.host}; each component loads them when it restarts."
