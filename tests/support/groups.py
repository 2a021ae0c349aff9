"""Variants of test targets and cluster states in which machines are replaced."""

from msgspec.structs import asdict, replace

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Group, GroupRole, Machine
from pawl.core.model.plan import Target
from pawl.core.model.waivers import Waiver

ALL_ROLES: tuple[GroupRole, ...] = ("etcd", "control-plane", "worker")
SKEW_WAIVER = Waiver(
    code="PAWL-G008", subject="control plane", owner="ana", expires="2099-01-01", reason="tested"
)


class Replacing(Target, frozen=True, kw_only=True):
    """A target for which the test helpers first move the hosts of these roles into groups."""

    roles: tuple[GroupRole, ...]

    @property
    def plain(self) -> Target:
        return Target(**{name: getattr(self, name) for name in Target.__struct_fields__})


def replacing(target: Target, *roles: GroupRole, method: str = "replace") -> Target:
    """Return a target that replaces these roles, by default the workers, unless `method` is
    "in-place"."""
    return (
        Replacing(**asdict(target), roles=roles or ("worker",)) if method == "replace" else target
    )


def in_groups(state: ClusterState, *roles: GroupRole) -> ClusterState:
    """Return the state with one group for each pool of these roles."""
    for role in roles:
        names = {
            h.name: h.pool if role == "worker" else role for h in state.hosts if role in h.roles
        }
        for name in sorted(set(names.values())):
            hosts = (host for host in names if names[host] == name)
            found = tuple(Machine(id=f"id-{h}" if role == "etcd" else h, name=h) for h in hosts)
            group = Group(
                name=name, role=role, size=len(found), machines=found, can_surge=True, can_stop=True
            )
            state = replace(state, groups=(*state.groups, group))
        state = replace(
            state, hosts=tuple(replace(h, group=names.get(h.name, h.group)) for h in state.hosts)
        )
    return state


def resolved(state: ClusterState, target: Target) -> tuple[ClusterState, Target]:
    """Return the planner's inputs for a target that may come from `replacing`."""
    if isinstance(target, Replacing):
        return in_groups(state, *target.roles), target.plain
    return state, target
