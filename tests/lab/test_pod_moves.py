"""A rolling upgrade of all nodes under traffic moves each pod once without user impact.

The measurement comes from bench/node_replacement.py, which compares the same metrics with plain
drains. Metrics that depend on the speed of the test host are not asserted.
"""

import json
from collections.abc import Callable

from node_replacement import NodeReplacement, details, metrics_of

from lab.cluster import Lab

ZERO = ("PDB violations", "pods moved to an old node")


def test_every_pod_moves_once_without_user_impact(lab_maker: Callable[..., Lab]) -> None:
    lab = lab_maker("move", start=False)
    with NodeReplacement(lab) as replacement:
        measurement = replacement.measure(NodeReplacement.pawl)
        metrics, context = (
            metrics_of(replacement, measurement),
            json.dumps(details(measurement), indent=1),
        )
    assert measurement.availability.pods_to_move >= 7, context
    pods = measurement.availability
    assert pods.starts == pods.pods_to_move, context
    assert {name: metrics[name] for name in ZERO} == dict.fromkeys(ZERO, 0), context
    for probe in measurement.probes.values():
        assert probe.sent > 50, context
        assert probe.failures == [], context
    surging = measurement.availability.surging
    gaps = [(a, b) for a, b, app in measurement.availability.gaps if app in surging]
    assert sum(b - a for a, b in gaps) < 0.05, context
    assert metrics["peak concurrent starts / limit"] <= 1.0, context
    assert len(measurement.redis.samples) > 50, context
