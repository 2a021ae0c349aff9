"""A variant of `pawl run` that pauses at given breakpoints until the test resumes it.

    python run_with_breakpoints.py CONFIG PLAN "before stop etcd-1/" "after switch etcd-2/" …

The script uses the real command's code, with a hook around each effect and an adjustable clock. A
breakpoint consists of "before" or "after", an effect name and a target prefix, and triggers once.
At a breakpoint, the script adds {"event": "held", …} to the output of `pawl run -o json` and reads
from standard input: "go" resumes the run, and "clock SECONDS" shifts its clock. The Lease is still
renewed while the run is paused.
"""

import json
import sys
from pathlib import Path

import anyio
import anyio.to_thread

from pawl.app.run import run
from pawl.app.wiring import open_session
from pawl.cli.main import exit_code
from pawl.cli.screen import RunScreen, stop_on_signals
from pawl.cli.screen import exit_code as code_of
from pawl.core.adapters.clock import SystemClock
from pawl.core.engine.effects import Effect
from pawl.core.model.errors import PawlError


class MovableClock(SystemClock):
    """The system time plus an offset, to simulate a clock change."""

    offset = 0.0

    def now(self) -> float:
        return super().now() + self.offset


class BreakpointHook:
    def __init__(self, instants: list[str], clock: MovableClock) -> None:
        self._instants = instants
        self._clock = clock

    async def before(self, effect: Effect) -> None:
        await self._at("before", effect)

    async def after(self, effect: Effect) -> None:
        await self._at("after", effect)

    async def _at(self, when: str, effect: Effect) -> None:
        here = f"{when} {effect.name} {effect.target}"
        found = next((i for i in self._instants if here.startswith(i)), None)
        if found is None:
            return
        self._instants.remove(found)
        event = {"event": "held", "when": when, "effect": effect.name, "target": effect.target}
        print(json.dumps(event), flush=True)
        while (word := (await self._line()).strip()) != "go":
            what, _, seconds = word.partition(" ")
            assert what == "clock", word
            self._clock.offset += float(seconds)

    @staticmethod
    async def _line() -> str:
        line: str = await anyio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True)
        if not line:
            raise SystemExit("standard input was closed while the run was paused at a breakpoint")
        return line


async def main(config: Path, what: str, instants: list[str]) -> int:
    clock = MovableClock()
    async with open_session(config) as session:
        session.clock = clock  # before the session creates other objects
        hold, screen = BreakpointHook(instants, clock), RunScreen("json")
        result = await run(
            session,
            what,
            progress=screen,
            stop_listener=stop_on_signals,
            wait=False,
            probe=False,
            hook=hold,
        )
        return code_of(result)


if __name__ == "__main__":
    try:
        code = anyio.run(main, Path(sys.argv[1]), sys.argv[2], sys.argv[3:])
    except PawlError as error:
        print(f"pawl: {error}", file=sys.stderr)
        code = exit_code(error)
    raise SystemExit(code)
