"""Measure the detection rate and false positive rate of the canary metric analysis.

The series are simulated so that the correct result is known. Half of the nodes are upgraded, and
workloads run on all nodes. The simulation includes daily traffic with bursts, node differences of a
few percent, autocorrelated samples (15 s scrapes of 1 min rates), outliers, missed scrapes, cache
warm-up and garbage collection. As in a real run, the metrics are evaluated every 30 s for 30
minutes after the pods start, and a failure counts when it occurs twice in a row.

The baseline is a Mann-Whitney test on the raw samples, with the same 2% significance level and
effect size bounds. It evaluates every check, and any failed check counts as a detection.

    python bench/metric_checks.py [--runs 20] [--nodes 8] [--workloads 6] [--seed 1]
"""

import argparse
import dataclasses
import math
import random
import time
from collections.abc import Callable, Iterator, Sequence

from pawl.core.model.verification import MetricResult
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.checks import MetricCheck
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.hypothesis import ALPHA
from pawl.core.verify.analysis.mann_whitney import mann_whitney
from pawl.core.verify.analysis.results import summarize_results
from pawl.core.verify.analysis.series import TREND_WARM_UP_FACTOR, WARM_UP, Line, MetricComparison

STEP, SOAK, POLL = 15.0, 1800.0, 30.0
RATE = 4
"""The number of 15 s samples in a one-minute rate. Adjacent rates share 75% of their data."""
MIB = 1024.0 * 1024.0
CHECKS = {g.name: g for g in CATALOG}


@dataclasses.dataclass(frozen=True)
class Fault:
    """A regression injected on `nodes` upgraded nodes, in one workload or in all if it is None."""

    name: str
    latency: float = 1.0
    errors: float = 0.0
    leak_share: float = 0.0
    """Memory growth per hour, as a fraction of the normal usage."""
    cpu: float = 1.0
    nodes: int = 10**6
    workload: int | None = 0
    check: str = ""
    """The metric check that should detect the regression."""


FAULTS = (
    Fault("latency +20 %, one workload", latency=1.2, check="http-latency"),
    Fault("latency +20 %, all workloads", latency=1.2, workload=None, check="http-latency"),
    Fault("errors 0 -> 0.5 %", errors=0.005, check="http-5xx"),
    Fault("memory leak, 30 % an hour", leak_share=0.3, check="memory-leak"),
    Fault("one bad node of many: latency x 1.5", latency=1.5, nodes=1, check="http-latency"),
    Fault("one bad node of many: errors 2 %", errors=0.02, nodes=1, check="http-5xx"),
    Fault("CPU +40 %, one workload", cpu=1.4, check="cpu"),
)


class Simulation:
    """The simulated metric series of one run."""

    def __init__(self, rng: random.Random, nodes: int, workloads: int, fault: Fault | None) -> None:
        self._rng = rng
        self._steps = int(SOAK / STEP) + 1
        self._at = tuple(i * STEP for i in range(self._steps))
        self._lines: list[tuple[MetricCheck, str, list[Line], list[Line]]] = []
        names = [f"node-{i}" for i in range(nodes)]
        new, old = names[: nodes // 2], names[nodes // 2 :]
        node_factor = {n: rng.gauss(1, 0.02) for n in names}  # nodes differ slightly
        for w in range(workloads):
            self._workload(w, new, old, node_factor, fault)

    def _workload(
        self,
        w: int,
        new: list[str],
        old: list[str],
        node_factor: dict[str, float],
        fault: Fault | None,
    ) -> None:
        rng = self._rng
        base = {
            "rps": rng.uniform(10, 60),
            "latency": rng.uniform(0.02, 0.3),
            "memory": rng.uniform(150, 900) * MIB,
            "cpu": rng.uniform(0.1, 1.5),
            "errors": rng.choice([0.0, 0.0, 0.0005]),
            "cache": rng.uniform(0.05, 0.25),
            "fills": rng.uniform(100, 400),
        }
        traffic = self._traffic()
        heap = rng.random() < 0.4  # garbage collection causes a sawtooth pattern
        series: dict[str, tuple[list[Line], list[Line]]] = {}
        for position, node in enumerate([*new, *old]):
            upgraded = position < len(new)
            affected = fault is not None and upgraded and position < fault.nodes
            pod_fault = fault if affected and fault and fault.workload in (None, w) else None
            for check, values in self._pod(
                base, traffic, node_factor[node], upgraded, heap, pod_fault
            ):
                warm_up = WARM_UP * (TREND_WARM_UP_FACTOR if CHECKS[check].kind == "trend" else 1.0)
                start = int(warm_up / STEP) if upgraded else 0
                samples = [
                    (t, v)
                    for t, v in zip(self._at[start:], values[start:], strict=True)
                    if rng.random() > 0.01  # 1% of scrapes are missed
                ]
                line = Line(
                    subject=node,
                    at=tuple(t for t, _ in samples),
                    values=tuple(v for _, v in samples),
                )
                series.setdefault(check, ([], []))[0 if upgraded else 1].append(line)
        for check, (treated, control) in series.items():
            self._lines.append((CHECKS[check], f"shop/Deployment/app-{w}", treated, control))

    def _traffic(self) -> list[float]:
        """Return a workload's relative traffic: a daily trend, slow fluctuations and bursts."""
        rng, swing, values = self._rng, 0.0, []
        slope = rng.uniform(-0.15, 0.15)
        burst = 0.0
        for i in range(self._steps):
            swing = 0.95 * swing + rng.gauss(0, 0.03)
            burst = 0.7 * burst + (rng.uniform(0.3, 1.0) if rng.random() < 0.01 else 0.0)
            values.append(max(0.2, 1 + slope * i / self._steps + swing + burst))
        return values

    def _pod(
        self,
        base: dict[str, float],
        traffic: Sequence[float],
        node_factor: float,
        upgraded: bool,
        heap: bool,
        fault: Fault | None,
    ) -> Iterator[tuple[str, list[float]]]:
        rng, steps = self._rng, range(self._steps)
        share = rng.gauss(1, 0.05)  # load balancing is uneven
        requests = [max(0.0, base["rps"] * traffic[i] * share * STEP) for i in steps]
        counts = [max(0, round(rng.gauss(r, math.sqrt(r)))) for r in requests]
        slow = self._noise(0.05)
        latency = [
            base["latency"]
            * node_factor
            * (1 + 0.15 * (traffic[i] - 1))
            * (1 + slow[i])
            * (3.0 if rng.random() < 0.004 else 1.0)
            * (fault.latency if fault else 1.0)
            for i in steps
        ]
        rate = base["errors"] + (fault.errors if fault else 0.0)
        errors = [sum(rng.random() < rate for _ in range(c)) if rate else 0 for c in counts]
        work = self._noise(0.06)
        cpu = [
            base["cpu"]
            * node_factor
            * traffic[i]
            * share
            * (1 + work[i])
            * (fault.cpu if fault else 1)
            for i in steps
        ]
        wave, phase = self._noise(0.004), rng.random()
        new_pod_memory = []
        for i in steps:
            filled = 1 - base["cache"] * math.exp(-i * STEP / base["fills"])
            saw = 0.06 * ((i * STEP / 170 + phase) % 1) if heap else 0.0
            leak = fault.leak_share * i * STEP / 3600 if fault else 0.0
            new_pod_memory.append(base["memory"] * node_factor * (filled + saw + wave[i] + leak))
        yield "http-latency", _moving_average(latency)
        yield "cpu", _moving_average(cpu)
        yield "http-traffic", _moving_average([c / STEP for c in counts])
        yield (
            "http-5xx",
            [
                sum(errors[max(0, i - RATE + 1) : i + 1])
                / max(1, sum(counts[max(0, i - RATE + 1) : i + 1]))
                for i in steps
            ],
        )
        # An old pod's current memory and, for leak detection, its memory at the new pods' age.
        yield (
            "memory",
            new_pod_memory if upgraded else [base["memory"] * node_factor * (1 + w) for w in wave],
        )
        yield "memory-leak", new_pod_memory

    def _noise(self, size: float) -> list[float]:
        """Return first-order autoregressive noise with the standard deviation `size`."""
        rng, value, values = self._rng, 0.0, []
        for _ in range(self._steps):
            value = 0.6 * value + rng.gauss(0, size * 0.8)
            values.append(value)
        return values

    def comparisons(self, now: float) -> list[MetricComparison]:
        """Return the data that is available `now` seconds into the soak."""
        return [
            MetricComparison(
                check=check,
                group=group,
                treatment=tuple(line for t in treated if (line := _truncate(t, now)).at),
                control=tuple(_truncate(c, now) for c in control),
                control_type="same age" if check.kind == "trend" else "old nodes",
            )
            for check, group, treated, control in self._lines
        ]


def _moving_average(values: Sequence[float]) -> list[float]:
    return [
        sum(part) / len(part)
        for i in range(len(values))
        if (part := values[max(0, i - RATE + 1) : i + 1])
    ]


def _truncate(line: Line, now: float) -> Line:
    end = sum(t <= now for t in line.at)
    return Line(subject=line.subject, at=line.at[:end], values=line.values[:end])


Analysis = Callable[[Sequence[MetricComparison]], list[MetricResult]]


def pawl_analysis(comparisons: Sequence[MetricComparison]) -> list[MetricResult]:
    return list(summarize_results(evaluate_checks(comparisons), at=0.0, since=0.0).failed)


def naive_analysis(comparisons: Sequence[MetricComparison]) -> list[MetricResult]:
    """Run a naive canary analysis that pools all nodes and tests each metric separately."""
    failures = []
    for comparison in comparisons:
        new = [v for t in comparison.treatment for v in t.values]
        old = [v for c in comparison.control for v in c.values]
        if len(new) < 8 or len(old) < 8:
            continue
        ranks = mann_whitney(new, old)
        effect, base = sum(new) / len(new) - sum(old) / len(old), sum(old) / len(old)
        up = effect > 0
        if abs(effect) < comparison.check.min_change or (
            comparison.check.direction == "down" and up
        ):
            continue
        if comparison.check.direction == "up" and not up:
            continue
        ratio = (base + effect) / base if base else math.inf
        beyond = ratio > comparison.check.ratio if up else ratio < comparison.check.ratio_down
        if beyond and (ranks.greater if up else ranks.less) <= ALPHA:
            failures.append(
                MetricResult(
                    check=comparison.check.name,
                    group=comparison.group,
                    kind="compare",
                    unit=comparison.check.unit,
                    verdict="fail",
                    why="",
                )
            )
    return failures


def run_soak(
    simulation: Simulation, analysis: Analysis
) -> tuple[float | None, list[MetricResult], int]:
    """Return (detection time, failed checks, poll count). A check must fail twice in a row."""
    previous_failures: set[str] = set()
    now, polls = WARM_UP + POLL, 0
    while now <= SOAK:
        polls += 1
        failed = analysis(simulation.comparisons(now))
        confirmed = [r for r in failed if r.key in previous_failures]
        if confirmed:
            return now, confirmed, polls
        previous_failures = {r.key for r in failed}
        now += POLL
    return None, [], polls


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--nodes", type=int, default=8)
    parser.add_argument("--workloads", type=int, default=6)
    parser.add_argument("--only", default="", help="run only faults whose name contains this")
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    print(
        f"{args.nodes} nodes, half of them upgraded; {args.workloads} workloads; {args.runs} runs "
        "each; "
        f"30 min soak, evaluated every {POLL:.0f} s\n"
    )
    print(
        "| fault on upgraded nodes | detected | by the expected check | time to detect (median) "
        "| Mann-Whitney baseline |"
    )
    print("| --- | --- | --- | --- | --- |")
    for fault in [f for f in FAULTS if args.only in f.name]:
        hits, expected_hits, detection_times, baseline_hits = 0, 0, [], 0
        for run in range(args.runs):
            seed = f"{args.seed}/{fault.name}/{run}"

            def faulty(seed: str = seed, fault: Fault | None = fault) -> Simulation:
                return Simulation(random.Random(seed), args.nodes, args.workloads, fault)

            at, failed_checks, _ = run_soak(faulty(), pawl_analysis)
            hits += at is not None
            expected_hits += any(r.check == fault.check for r in failed_checks)
            detection_times += [at] if at is not None else []
            baseline_hits += run_soak(faulty(), naive_analysis)[0] is not None
        detection_time = (
            f"{sorted(detection_times)[len(detection_times) // 2] / 60:.1f} min"
            if detection_times
            else "-"
        )
        print(
            f"| {fault.name} | {hits}/{args.runs} | {expected_hits}/{args.runs} | {detection_time} "
            f"| {baseline_hits}/{args.runs} |"
        )
    alarms = baseline_hits = polls = comparisons = 0
    false_positives: list[str] = []
    began = time.perf_counter()
    spent = 0.0
    for run in range(args.runs):

        def fault_free(run: int = run) -> Simulation:
            seed = random.Random(f"{args.seed}/quiet/{run}")
            return Simulation(seed, args.nodes, args.workloads, None)

        simulation = fault_free()
        started = time.perf_counter()
        at, failed, count = run_soak(simulation, pawl_analysis)
        spent += time.perf_counter() - started
        polls += count
        comparisons = len(simulation.comparisons(SOAK))
        alarms += at is not None
        false_positives += [r.why for r in failed]
        baseline_hits += run_soak(fault_free(), naive_analysis)[0] is not None
    print(f"| none (false positives) | {alarms}/{args.runs} |  |  | {baseline_hits}/{args.runs} |")
    print(
        f"\nwithout faults: {polls} evaluations of {comparisons} comparisons, "
        f"{spent / max(polls, 1) * 1000:.0f} ms per evaluation; "
        f"{time.perf_counter() - began:.0f} s in total"
    )
    for reason in false_positives:
        print("  false positive:", reason)


if __name__ == "__main__":
    main()
