"""`pawl status` and its `--watch`, on a terminal and in a pipe."""

from __future__ import annotations

import json
from types import SimpleNamespace

import anyio
import pytest
import yaml

from pawl.cli.commands import status
from support.cluster_states import cluster, config


class TwoLooks:
    """Answers twice, and then is interrupted as by Ctrl-C."""

    def __init__(self) -> None:
        self.looks = 0

    async def observe(self) -> object:
        self.looks += 1
        if self.looks > 2:
            raise KeyboardInterrupt
        return cluster()


def shown(output: str, *, again: bool = True) -> int:
    seen = SimpleNamespace(observer=TwoLooks(), config=config(cluster()))

    async def go() -> int:
        if again:
            return await status.show_continuously(seen, output, interval_seconds=0.0)  # type: ignore[arg-type]
        return await status.show(seen, output)  # type: ignore[arg-type]

    return anyio.run(go)


def test_each_look_is_shown_where_there_is_no_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    assert shown("table") == 0
    assert capsys.readouterr().out.count(", complete") == 2


def test_each_look_is_one_document(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    shown("json")
    lines = capfdbinary.readouterr().out.splitlines()
    assert [json.loads(line)["cluster"] for line in lines] == [cluster().cluster] * 2
    shown("yaml")
    documents = list(yaml.safe_load_all(capfdbinary.readouterr().out))
    assert [d["cluster"] for d in documents] == [cluster().cluster] * 2


def test_no_name_is_broken_in_two_in_a_pipe(capsys: pytest.CaptureFixture[str]) -> None:
    shown("table", again=False)
    said = capsys.readouterr().out
    for host in cluster().hosts:
        assert f"{host.name} " in said
    assert any("kube-controller-manager " in line for line in said.splitlines()), said
    assert not any(line.endswith(" ") for line in said.splitlines())  # `| less` would wrap them
