"""The results of a trial's stages."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass


class TrialError(Exception):
    """A stage has failed. The message is for the user."""


@dataclass
class Stage:
    name: str
    passed: bool = False
    seconds: float = 0.0
    detail: str = ""


class Results:
    def __init__(self) -> None:
        self.stages: list[Stage] = []

    @contextmanager
    def stage(self, name: str) -> Iterator[Stage]:
        """Record whether the block raises an exception, and how long it takes."""
        stage, started = Stage(name), time.monotonic()
        self.stages.append(stage)
        print(f"==> {name}", flush=True)
        try:
            yield stage
            stage.passed = True
        except BaseException as error:
            stage.detail = str(error) or "interrupted"
            raise
        finally:
            stage.seconds = time.monotonic() - started

    def table(self) -> str:
        lines = []
        for stage in self.stages:
            outcome = "passed" if stage.passed else "FAILED"
            line = f"{stage.name:<24}{outcome}{stage.seconds:6.0f} s  {stage.detail}"
            lines.append(line.rstrip())
        return "\n".join(lines)
