"""Test the pod network after an add-on change and before a node receives workloads.

A broken network plugin can leave every pod Ready, because the kubelet probes only its local pods.
Only a path that worked at the preflight can pause the run. A rollback tests only at its end.
"""

import math
from collections.abc import Sequence

from msgspec.structs import replace

from pawl.core.drain.execution.node_markers import observe_nodes
from pawl.core.engine.context import Context
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.actions import InstallAddOn, SetAddOnImages, UpgradeKubeProxy
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.events import NetworkBaseline, NetworkTested
from pawl.core.model.facts.markers import IMAGE_CHECK
from pawl.core.model.outages import Regression
from pawl.core.model.plural import abbreviate
from pawl.core.model.pod_network import (
    PATH_NAMES,
    TEST_EFFECT,
    NetworkPath,
    NodeResult,
    expected_paths,
    needs_check,
    was_testable,
)
from pawl.core.model.run_state import IMAGE_TEST
from pawl.core.report.pod_network import describe_gaps
from pawl.core.steps.applications import pause_for
from pawl.core.steps.cordons import cordon

MAX_NODES = 10
"""The number of nodes in a test of the whole cluster, which limits its load and image pulls."""
FAILURE_SECONDS = 30.0
"""The time for which a path must keep failing. It is kube-proxy's default sync period."""
NODE_SECONDS = 180.0
"""The same time for a node without workloads, in a rollback, or if only pod startup fails. The
plugin may still be starting: Cilium 1.19 is Ready before it has compiled its BPF programs."""
RETRY_SECONDS = 3.0
_UNKNOWN_BASELINE = (NodeResult(node="", passed=tuple(PATH_NAMES), not_run="unknown"),)
"""Expects every path to work, but does not require that the test can run on every node."""

Failures = dict[NetworkPath, dict[str, str]]
"""The cause of each failure, by path and node."""


async def take_baseline(ctx: Context) -> str:
    """Record which paths work before the first change, and return a note about the others."""
    if not needs_check(step.action for step in ctx.plan.steps):
        return ""
    results = await _test(ctx, _sample(ctx), new_service=True)
    if doubtful := [r.node for r in results if r.failed or r.not_run]:
        results = [r for r in results if r.node not in doubtful]
        results += await _test(ctx, doubtful, new_service=True)
    results = [replace(r, pool=_pool(ctx, r.node)) for r in results]
    ctx.record(NetworkBaseline(results=tuple(results), **ctx.stamp()))
    return "".join(f" {gap}" for gap in describe_gaps(results))


async def require_pod_network(ctx: Context, node: str = "", among: Sequence[str] = ()) -> None:
    """Test the pod network from one node, or from a sample of `among` (default: all nodes).

    A single node is cordoned when it fails, and the caller uncordons it.

    Raises:
        Interrupted: A path that worked at the baseline keeps failing or can no longer be tested,
            and the run is paused.
    """
    baseline = ctx.view().network_baseline
    if not ctx.view().aborted and expected_paths(baseline, node):
        await _require_paths(ctx, baseline, node, among)


async def verify_reverted_network(ctx: Context) -> str:
    """Compare the pod network with the upgrade's baseline if a rollback has reverted an add-on, and
    return a note about any gaps. This can pause the run, so it must follow the last change."""
    origin, kinds = ctx.plan.origin, (InstallAddOn, SetAddOnImages, UpgradeKubeProxy)
    if origin is None or not any(isinstance(step.action, kinds) for step in ctx.plan.steps):
        return ""
    baseline = read_run_state(ctx.ports.journal, origin.run).network_baseline
    if not baseline and (obstacle := await ctx.ports.pod_network.obstacle()):
        return f" Not checked: the pod network ({obstacle})."
    if not ctx.view().aborted and (not baseline or expected_paths(baseline, "")):
        await _require_paths(ctx, baseline or _UNKNOWN_BASELINE, patience=NODE_SECONDS)
    return "".join(f" {gap}" for gap in describe_gaps(baseline))


async def _require_paths(
    ctx: Context,
    baseline: Sequence[NodeResult],
    node: str = "",
    among: Sequence[str] = (),
    patience: float = FAILURE_SECONDS,
) -> None:
    began = ctx.now()
    results: dict[str, NodeResult] = {}
    failures: Failures = {}
    while True:
        may_be_starting = node or failures.keys() == {"start"}
        seconds = NODE_SECONDS if may_be_starting else patience
        is_retry, is_last = bool(results), ctx.now() >= began + seconds
        if not node:
            await observe_nodes(ctx)
        nodes = [node] if node else _sample(ctx, among)
        failing = {name for causes in failures.values() for name in causes}
        pending = [n for n in nodes if n in failing or n not in results or results[n].not_run]
        results |= {r.node: r for r in await _test(ctx, pending, new_service=not node)}
        results = {name: results[name] for name in nodes}
        # The fault can also block the kubelet's port, the DNS pods or an admission webhook.
        required = {n for n in nodes if was_testable(baseline, n, _pool(ctx, n))}
        is_doubtful = node in required - failing and results[node].not_run
        if is_doubtful and await _is_blocked_elsewhere(ctx, node):
            required = set()
        failures = _failures(ctx, baseline, [*results.values()], required | failing)
        if failures and node:
            await cordon(ctx, node)
        is_complete = is_retry or not any(r.not_run for r in results.values())
        if is_last or (is_complete and not failures):
            break
        if failures:
            ctx.waiting(_regressions(failures, results)[0].problem)
            ctx.safe_point()
        await ctx.sleep(RETRY_SECONDS)
    ctx.record(NetworkTested(results=tuple(results.values()), **ctx.stamp()))
    if failures:
        await ctx.observe_all()  # The rollback advice depends on the versions of the add-ons.
        pause_for(ctx, _regressions(failures, results))


async def delete_test_pods(ctx: Context) -> list[str]:
    """Delete the test pods and Services that a killed process left, and return any error."""
    leftovers: list[str] = []
    try:
        leftovers = await ctx.ports.pod_network.leftovers() if ctx.state.nodes else []
        for leftover in leftovers:
            async with ctx.effect("delete-network-test", leftover, on_host=False):
                await ctx.ports.pod_network.delete(leftover)
    except (StepFailed, Unreachable) as error:
        if leftovers:
            return [f"Could not delete {abbreviate(leftovers)} in kube-system: {error}"]
    if any(IMAGE_TEST in step.milestones for step in ctx.view().steps.values()):
        try:
            async with ctx.effect("delete-pod-copies", IMAGE_CHECK, on_host=False):
                await ctx.ports.kube.delete_pod_copies()
        except (StepFailed, Unreachable) as error:
            return [f"Pods with the label {IMAGE_CHECK} may remain: {error}"]
    return []


def _pool(ctx: Context, name: str) -> str:
    return ctx.state.pool_of(node) if (node := ctx.state.node(name)) else ""


async def _is_blocked_elsewhere(ctx: Context, node: str) -> bool:
    """Return whether the test cannot run on the other nodes that passed it at the baseline either.
    The cause is then not this node, or it is the cordon, which can keep the DNS pods Pending."""
    serving = {n.name for n in (await observe_nodes(ctx)).nodes if n.ready and not n.unschedulable}
    others = [
        r.node
        for r in ctx.view().network_baseline
        if r.passed and r.node in serving - {node}
        if _subject("start", r.node) not in ctx.accepted_regressions
    ]
    results = await _test(ctx, others, new_service=False)
    return bool(results) and all(r.not_run for r in results)


def _sample(ctx: Context, among: Sequence[str] = ()) -> list[str]:
    """Return up to `MAX_NODES` Ready nodes, spread evenly over the zones and node names."""
    nodes = [n for n in ctx.exclusion().apply(ctx.state).nodes if not among or n.name in among]
    usable = sorted((n.zone, n.name) for n in nodes if n.ready and not n.unmanaged_kind)
    return [name for _, name in usable[:: math.ceil(len(usable) / MAX_NODES) or 1]]


async def _test(ctx: Context, nodes: Sequence[str], *, new_service: bool) -> list[NodeResult]:
    if not nodes:
        return []
    async with ctx.effect(TEST_EFFECT, " ".join(nodes), on_host=False):
        return await ctx.ports.pod_network.test(nodes, new_service=new_service)


def _failures(
    ctx: Context, baseline: Sequence[NodeResult], results: Sequence[NodeResult], required: set[str]
) -> Failures:
    """Return the failures that are new since the baseline and that the operator has not accepted.
    On the `required` nodes, a test that cannot run counts as a failure."""
    failures = Failures()
    for result in results:
        failed = result.failed
        if result.not_run and result.node in required:
            failed = {"start": f"the test can no longer run: {result.not_run}"}
        for path, cause in failed.items():
            accepted = ctx.accepted_regressions & {_subject(path, n) for n in ("*", result.node)}
            if not accepted and path in expected_paths(baseline, result.node):
                failures.setdefault(path, {})[result.node] = cause
    return failures


def _regressions(failures: Failures, results: dict[str, NodeResult]) -> list[Regression]:
    """Return one regression per path and node. A path that fails on several nodes and passes on
    none is one regression, whose acceptance covers all nodes."""
    found = []
    for path, causes in failures.items():
        is_general = len(causes) > 1 and not any(path in r.passed for r in results.values())
        for nodes in [[*causes]] if is_general else [[name] for name in causes]:
            problem = f"{PATH_NAMES[path]} fails on {abbreviate(nodes)} ({causes[nodes[0]]})"
            subject = _subject(path, "*" if is_general else nodes[0])
            found.append(Regression(subject=subject, problem=f"Pod network: {problem}."))
    return found


def _subject(path: NetworkPath, node: str) -> str:
    return f"pod-network/{node}/{path}"
