"""Renew a control plane node's certificates, and install them when its API server restarts."""

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.actions import RenewCertificates
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts import certificates
from pawl.core.model.plural import counted
from pawl.core.model.version import minor_of
from pawl.core.model.version_table import KUBEADM_CLUSTER_ADMINS_MIGRATION
from pawl.core.steps.executors import performs


@performs(RenewCertificates)
async def renew_certificates(action: RenewCertificates, ctx: Context) -> str:
    name = action.host
    # Someone may have replaced a certificate since the plan was made, and polls do not show that.
    host = (await ctx.observe(name, parts=frozenset({"startup"}))).host(name)
    if host is None or not host.reachable:
        raise Unreachable(f"the certificates of {name} cannot be read.")
    files = [each.where for each in certificates.renewable(host, ctx.state)]
    directory = certificates.directory(name, ctx.state)
    async with gate.destructive(ctx, "renew-certificates", name, ()) as permit:
        kubeadm = await ctx.ports.hosts.renew_certificates(name, directory, files, permit.epoch)
        if minor_of(kubeadm) == KUBEADM_CLUSTER_ADMINS_MIGRATION:
            await ctx.ports.kube.bind_cluster_admins()
    return f"prepared {counted(len(files), 'certificate')} for the next restart on {name}."


async def install_renewed(ctx: Context, host: str) -> None:
    """Install the certificates that this plan has renewed on a host, if it has not done so yet.

    This precedes the API server's stop, so that a failure leaves it running.
    """
    if any(step.action == RenewCertificates(host=host) for step in ctx.plan.steps):
        async with ctx.effect("install-certificates", host) as epoch:
            for change in await ctx.ports.hosts.install_certificates(host, epoch):
                ctx.report_change(change)
