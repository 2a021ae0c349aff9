"""`pawl status` and its `--watch`, on a terminal and in a pipe."""

import json
from types import SimpleNamespace

import anyio
import pytest
import yaml

from pawl.cli.commands import status
from support.cluster_states import cluster, config


class InterruptedObserver:
    """Returns two observations and then raises KeyboardInterrupt."""

    def __init__(self) -> None:
        self.poll_count = 0

    async def observe(self) -> object:
        self.poll_count += 1
        if self.poll_count > 2:
            raise KeyboardInterrupt
        return cluster()


def run_status(output: str, *, again: bool = True) -> int:
    seen = SimpleNamespace(observer=InterruptedObserver(), config=config(cluster()))

    async def scenario() -> int:
        if again:
            return await status.show_continuously(seen, output, interval_seconds=0.0)  # type: ignore[arg-type]
        return await status.show(seen, output)  # type: ignore[arg-type]

    return anyio.run(scenario)


def test_each_poll_is_printed_without_a_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_status("table") == 0
    assert capsys.readouterr().out.count(", complete") == 2


def test_each_poll_is_one_document(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    run_status("json")
    lines = capfdbinary.readouterr().out.splitlines()
    assert [json.loads(line)["cluster"] for line in lines] == [cluster().cluster] * 2
    run_status("yaml")
    documents = list(yaml.safe_load_all(capfdbinary.readouterr().out))
    assert [d["cluster"] for d in documents] == [cluster().cluster] * 2


def test_names_are_not_wrapped_in_a_pipe(capsys: pytest.CaptureFixture[str]) -> None:
    run_status("table", again=False)
    output = capsys.readouterr().out
    for host in cluster().hosts:
        assert f"{host.name} " in output
    assert any("kube-controller-manager " in line for line in output.splitlines()), output
    assert not any(line.endswith(" ") for line in output.splitlines())  # `| less` would wrap them
