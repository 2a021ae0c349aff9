"""Track the plans created on this workstation, so that verifying them needs no replanning."""

import hashlib

import msgspec
from msgspec.structs import asdict

from pawl.app.check import waivers
from pawl.app.cluster import Cluster
from pawl.core.model.plan import Plan, digest_of
from pawl.core.release_data.table import data_version


def remember(cluster: Cluster, plan: Plan) -> None:
    """Record that this machine's planner produced the plan with the current configuration."""
    cluster.own_plans.add(_key(cluster, plan))


def forget(cluster: Cluster, plan: Plan) -> None:
    cluster.own_plans.discard(_key(cluster, plan))


def is_own(cluster: Cluster, plan: Plan) -> bool:
    """Return whether this machine created the plan with the current settings and release data."""
    return _key(cluster, plan) in cluster.own_plans


def _key(cluster: Cluster, plan: Plan) -> str:
    """Return a hash of an upgrade plan and the settings that it was planned with. The schedule and
    the web UI do not affect planning and are excluded. So is the directory of pawl.yaml, because a
    CI job resumes a run in a new checkout."""
    config = cluster.config
    policy = asdict(config.policy) | {"window": (), "freeze": ()}
    inputs = (
        digest_of(plan),
        data_version(),
        asdict(config) | {"policy": policy, "web_ui": None},
        waivers.load(config.findings.waivers, skip_invalid=True) if plan.waivers else (),
    )
    prefix = msgspec.json.encode(str(cluster.path.resolve().parent))[:-1]
    encoded = msgspec.json.encode(inputs, order="sorted").replace(prefix, b'"\0')
    return hashlib.sha256(encoded).hexdigest()
