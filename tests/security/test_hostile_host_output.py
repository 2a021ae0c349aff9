"""Any output from a host results in facts, an unavailable source or a clear error."""

import asyncio
import base64
import contextlib
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from pawl.core.adapters.balancer import runtime
from pawl.core.adapters.hosts import RemoteResult, inuse, reader, survey
from pawl.core.adapters.hosts.snapshot import HostSnapshot, evaluate
from pawl.core.model.errors import PawlError, Unreachable
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from support.hostile_input import TEXTS, cpu_time_limit, texts

HOST = HostConfig(name="w-1", address="198.18.0.1", roles=("worker",))
NUMBERS = st.sampled_from(["0", "-1", "1e999", "nan", "inf", "9" * 30, "²", "0x10", "1_000", ""])
KEYS = (
    *("clock", "machine-id", "boot-id", "kernel", "cgroup", "epoch", "disk", "certificate"),
    *("etcd-data", "staged", "flags", "current", "unit", "end", "manifest", "process", "variable"),
    *("hostname", "runtime", "selinux", "unread", "arguments", "subordinate-ids", "text"),
    *("address", "binary", "pod", "haproxy", "unit-part\tkubelet.service"),
)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode("utf-8", "surrogatepass")).decode()


_values = (
    texts() | NUMBERS | texts().map(encoded) | st.sampled_from(["kubelet", "fragment", "plain"])
)
outputs = st.lists(
    st.tuples(st.sampled_from(KEYS), st.lists(_values, max_size=5)).map(
        lambda line: "\t".join([line[0], *line[1]])
    ),
    max_size=12,
).map("\n".join)


def through_snapshot(inspect: Callable[[HostSnapshot], object], out: str) -> None:
    """Evaluate a host that prints `out`, and also returns it as the content of every file."""

    async def query_timed(_: str, argv: list[str], **__: object) -> object:
        requests = zip(argv[3::2], argv[4::2], strict=True)
        rows = "".join(f"{mode}\t{name}\tok\t{encoded(out)}\t\n" for mode, name in requests)
        return RemoteResult(code=0, out=f"{rows}{out}\nend\n", err=""), 0.0, 1.0

    host: Any = SimpleNamespace(query_timed=query_timed)
    asyncio.run(evaluate(host, "w-1", inspect, 10.0))


def balancer(out: str) -> None:
    runtime.parse(
        f"# be_id be_name srv_name\n{out}\n\n# pxname,svname\n{out}", "apiservers", [HOST]
    )


READ: dict[str, Callable[[str], object]] = {
    "facts": lambda out: reader.parse(HOST, out, LayoutConfig(), 0.0, 1.0),
    "in use": partial(through_snapshot, partial(inuse.inspect, HOST, LayoutConfig())),
    "survey": partial(through_snapshot, survey.inspect),
    "balancer": balancer,
}


@pytest.mark.parametrize("what", READ)
@given(out=outputs)
@example(out="pod\tetcd\tx")
@example(out="unit-part\tkubelet.service\tfragment\t/k\té")
@example(out=f"pod\tetcd\t{encoded('- ' * 200_000)}")
def test_host_output_never_causes_a_traceback(what: str, out: str) -> None:
    with contextlib.suppress(PawlError):
        READ[what](out)


class FixedOutput:
    """Fake connections to a host that returns the same output for every command."""

    def __init__(self, out: str) -> None:
        self._ran = RemoteResult(code=0, out=f"{out}\nend\n", err="\x01" * 10_000_000)

    async def run(self, *_: object, **__: object) -> RemoteResult:
        return self._ran

    async def query_timed(self, *_: object, **__: object) -> tuple[RemoteResult, float, float]:
        return self._ran, 0.0, 1.0


UNIT = f'[Service]\nEnvironment="A={"-a " * 9000}"\nExecStart=kubelet {"$A " * 9000}\n'
COMMAND = f"[etcd, &a -{'x' * 200_000}{', *a' * 50_000}]"
POD = f"spec: {{containers: [{{name: etcd, image: etcd, command: {COMMAND}}}]}}"
MALFORMED = {
    "no base64": "containers\té",
    "deep JSON": f"containers\t{encoded(TEXTS['deep JSON'] * 10)}",
    "one long word": "unit-part\tkubelet.service\tenvironment\t/k\t"
    + encoded("A=" + "a" * 2_000_000),
    "variables that multiply": f"unit-part\tkubelet.service\tfragment\t/k.service\t{encoded(UNIT)}",
    "aliases that multiply": f"flags\tetcd\t{POD}",
}


@pytest.mark.parametrize("out", MALFORMED.values(), ids=MALFORMED)
@pytest.mark.anyio
async def test_malformed_output_is_handled_in_bounded_time(out: str) -> None:
    with cpu_time_limit(5.0):
        host: Any = FixedOutput(out)
        for layout in (LayoutConfig(), LayoutConfig(kind="kubeadm")):
            with contextlib.suppress(Unreachable):
                await reader.HostReader(host, layout, "/none", 10.0).read(HOST)
        await inuse.UseReader(host, LayoutConfig(), 10.0).read([HOST])
