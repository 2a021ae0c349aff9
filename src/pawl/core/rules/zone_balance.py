"""Keep a group's zones balanced while a surge replaces its machines.

A provider launches each machine in a zone with the fewest machines, and breaks ties as it likes
(AWS Auto Scaling Developer Guide, "Auto Scaling Behavior"). The group ends balanced only if the
last machine that pawl deletes is in the zone that has the additional machine at that time.

Deleting a machine in the successor's zone does not achieve that: it restores the tie, and the last
successor can land in a zone without an old machine. pawl therefore deletes a machine in another
zone. The next launch must fill that gap, and the fullest zone keeps an old machine for the end.
"""

from collections import Counter
from collections.abc import Sequence

from pawl.core.model.facts.groups import Group, Machine


def has_zones(group: Group) -> bool:
    """Return whether the order of a group's deletions decides how its zones are balanced."""
    zones = {*group.zones, *(m.zone for m in group.active if m.zone)}
    return group.surges and group.size > 1 and len(zones) > 1


def is_uneven(group: Group) -> bool:
    """Return whether the provider would move a machine to another zone."""
    sizes = Counter(dict.fromkeys(group.zones, 0))
    sizes.update(m.zone for m in group.active if m.zone)
    return bool(sizes) and max(sizes.values()) - min(sizes.values()) > 1


def next_to_delete(group: Group, old: Sequence[Machine]) -> Machine:
    """Return the old machine to delete, after its successor has launched. Among equally good
    choices, the first one in `old` wins."""
    left, sizes = Counter(m.zone for m in old), Counter(m.zone for m in group.active)
    return min(old, key=lambda m: (-left[m.zone], sizes[m.zone]))


def last_in_each_zone(group: Group, hosts: Sequence[str]) -> list[str]:
    """Return the hosts whose order the run decides: the last of `hosts` in each zone."""
    last = {m.zone: m.name for m in map(group.named, hosts) if m}
    return list(last.values()) if has_zones(group) and len(last) > 1 else []
