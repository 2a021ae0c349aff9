"""Verification packs: YAML files that define a user's scripts, load tests and chaos experiments.

    pack: shop
    checks:
      - {name: smoke, when: [before, after], run: [./smoke.sh], fails: [1]}
      - {name: load, when: [during], k6: load.js}
      - {name: a pod dies, when: [after], chaos: pod-kill, selector: app=frontend,
         seconds: 30, run: [./steady.sh]}

Each check is a command, a k6 script, or a chaos experiment. An experiment can include a command or
script that must succeed while the fault is active. A check declares which exit codes mean failure,
to distinguish a check that found a problem (fail) from a check that could not run (error). Neither
counts as a pass.
"""

from collections.abc import Iterable
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from pawl.core.model.errors import PawlError
from pawl.core.model.settings.section import Duration
from pawl.core.model.verification import Outcome, Phase

Experiment = Literal[
    "pod-kill", "node-power-off", "network-delay", "network-loss", "redis-restart", "api-latency"
]
K6_FAILS = {99: "k6 thresholds were crossed", 110: "the k6 script marked the test as failed"}
"""The k6 exit codes that mean a failed test. Other nonzero codes are errors (k6 errext/exitcodes;
each was observed with k6 1.8.1)."""
K6_EXCEPTION_MARKERS = ("source=stacktrace", '"source":"stacktrace"')
"""Markers of a script exception in k6's text and JSON logs. k6 still exits with 0 (observed with k6
1.8.1), and thresholds on metrics without samples pass."""
MAX_OUTPUT_CHARACTERS = 4000
"""Number of trailing characters of a command's output that are stored."""
MACHINE_EXPERIMENTS: tuple[Experiment, ...] = ("node-power-off", "network-delay", "network-loss")


class FaultNotRecovered(PawlError):
    """A chaos experiment could not be reverted, so its fault may still be active."""


class Check(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One user-defined verification check, such as a script, a load test or a chaos experiment.

    Attributes:
        run: A command, relative to the pack file. It runs without a shell.
        k6: A k6 script, relative to the pack file.
        chaos_mesh: The manifest of a Chaos Mesh experiment, relative to the pack file.
        fails: The exit codes that mean the check failed.
        every: Seconds between repetitions in the "during" phase.
        machine: The host that a chaos experiment targets.
        selector: The pods that a chaos experiment targets, as label=value within `namespace`.
        seconds: The duration of the experiment.
        milliseconds: The delay that the experiment injects.
        percent: The packet loss that the experiment injects.
    """

    name: str
    when: tuple[Phase, ...] = ("before", "after")
    run: tuple[str, ...] = ()
    k6: str = ""
    chaos: Experiment | None = None
    chaos_mesh: str = ""
    fails: tuple[int, ...] = (1,)
    timeout: Annotated[Duration, Meta(gt=0)] = 300.0
    every: Annotated[Duration, Meta(ge=1)] = 60.0
    env: dict[str, str] = {}
    machine: str = ""
    namespace: str = "default"
    selector: str = ""
    seconds: Annotated[float, Meta(ge=1, le=3600)] = 30.0
    milliseconds: Annotated[float, Meta(ge=1, le=60_000)] = 100.0
    percent: Annotated[float, Meta(gt=0, le=100)] = 5.0

    def command(self) -> tuple[str, ...]:
        """Return the command line of a verification check, or () for a chaos experiment without a
        command."""
        return ("k6", "run", "--quiet", self.k6) if self.k6 else self.run


class Pack(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    pack: str
    checks: tuple[Check, ...]

    def checks_for(self, phase: Phase) -> tuple[Check, ...]:
        return tuple(c for c in self.checks if phase in c.when)


def final_outcomes(outcomes: Iterable[Outcome]) -> tuple[Outcome, ...]:
    """Return the outcomes of a run's verification checks. For checks that run before or after the
    upgrade, only the last attempt is kept."""
    attempts = tuple(outcomes)
    last = {(o.phase, o.check): o for o in attempts}
    return tuple(o for o in attempts if o.phase == "during" or o is last[o.phase, o.check])


def not_passed(outcomes: Iterable[Outcome]) -> tuple[Outcome, ...]:
    """Return the post-upgrade checks whose last attempt did not pass."""
    return tuple(o for o in final_outcomes(outcomes) if o.phase == "after" and o.verdict != "pass")


class CommandResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a verification check's command.

    `code` is the exit code, or the negated signal number. It is None if the command could not start
    or timed out, in which case `error` gives the reason.
    """

    code: int | None
    seconds: float
    output: str = ""
    error: str = ""


def problems(pack: Pack) -> list[str]:
    """Validate a file of user-defined verification checks (a pack), and return one message per
    problem."""
    found = []
    names = [c.name for c in pack.checks]
    for name in sorted({n for n in names if names.count(n) > 1}):
        found.append(f"two checks are named {name!r}; names must be unique")
    for c in pack.checks:
        prefix = f"{c.name}:"
        if c.run and c.k6:
            found.append(f"{prefix} set `run` or `k6`, not both")
        if c.chaos and c.chaos_mesh:
            found.append(f"{prefix} set `chaos` or `chaos_mesh`, not both")
        if c.chaos_mesh and (c.selector or c.machine):
            found.append(f"{prefix} select targets in {c.chaos_mesh}, not in the check")
        if not (c.run or c.k6 or c.chaos or c.chaos_mesh):
            found.append(f"{prefix} does nothing; set `run`, `k6`, `chaos_mesh` or `chaos`")
        if not c.when:
            found.append(f"{prefix} `when` is empty; use before, during or after")
        if 0 in c.fails:
            found.append(f"{prefix} exit code 0 is a pass and cannot be in `fails`")
        if c.chaos in MACHINE_EXPERIMENTS and not c.machine:
            found.append(f"{prefix} {c.chaos} needs `machine`")
        if c.chaos == "pod-kill" and not c.selector:
            found.append(f"{prefix} pod-kill needs `selector` (label=value)")
    return found


def to_outcome(check: Check, phase: Phase, result: CommandResult) -> Outcome:
    """Classify the result of a check's command as a pass, a failure or an error."""
    prefix = f"{check.name}: "
    fails = tuple(K6_FAILS) if check.k6 else check.fails
    verdict: Literal["pass", "fail", "error"]
    if (
        result.code == 0
        and check.k6
        and any(sign in result.output for sign in K6_EXCEPTION_MARKERS)
    ):
        verdict = "error"
        why = f"{prefix}could not run: the script threw an exception, which k6 ignores."
    elif result.code == 0:
        verdict, why = "pass", f"{prefix}passed."
    elif result.error:
        verdict, why = "error", f"{prefix}could not run: {result.error}"
    elif result.code in fails:
        reason = K6_FAILS[result.code] if check.k6 else "failed"
        verdict, why = "fail", f"{prefix}{reason} (exit code {result.code})."
    elif result.code is not None and result.code < 0:
        verdict, why = "error", f"{prefix}could not run: killed by signal {-result.code}."
    else:
        verdict = "error"
        why = f"{prefix}could not run: exit code {result.code} is not a failure code {fails}."
    return Outcome(
        check=check.name,
        phase=phase,
        verdict=verdict,
        why=why,
        seconds=result.seconds,
        output=result.output[-MAX_OUTPUT_CHARACTERS:],
    )


def worst(outcomes: tuple[Outcome, ...]) -> Literal["pass", "fail", "error", "none"]:
    """Return the worst verdict among the verification checks, or "none" if there are no checks. A
    failure is worse than an error, which is worse than a pass."""
    for verdict in ("fail", "error", "pass"):
        if any(o.verdict == verdict for o in outcomes):
            return verdict
    return "none"
