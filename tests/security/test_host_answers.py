"""Whatever a host answers, it is a fact, something unread, or an error with a sentence."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Callable

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from support_hostile import texts

from pawl.adapters.balancer import runtime
from pawl.adapters.hosts import inuse, reader, survey
from pawl.model.errors import PawlError
from pawl.model.settings.layout import LayoutConfig
from pawl.model.settings.machines import HostConfig
from pawl.workloads import conntrack

HOST = HostConfig(name="w-1", address="198.18.0.1", roles=("worker",))
NUMBERS = st.sampled_from(["0", "-1", "1e999", "nan", "inf", "9" * 30, "²", "0x10", "1_000", ""])
KEYS = (
    *("clock", "machine-id", "boot-id", "kernel", "cgroup", "epoch", "disk", "certificate"),
    *("etcd-data", "staged", "flags", "current", "unit", "end", "file", "process", "variable"),
    *("hostname", "runtime", "selinux", "unread", "got", "member", "hits", "missing"),
    *("address", "program", "pod", "haproxy"),
)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode("utf-8", "surrogatepass")).decode()


_values = (
    texts() | NUMBERS | texts().map(encoded) | st.sampled_from(["kubelet", "fragment", "plain"])
)
answers = st.lists(
    st.tuples(st.sampled_from(KEYS), st.lists(_values, max_size=5)).map(
        lambda line: "\t".join([line[0], *line[1]])
    ),
    max_size=12,
).map("\n".join)


def in_use(out: str) -> None:
    gathered = inuse.Gathered("w-1", "FLAGS")
    gathered.told(out)
    gathered.settle()
    gathered.told(out, gathered.wanted())
    gathered.wanted()
    gathered.reading()


def balancer(out: str) -> None:
    runtime.parse(
        f"# be_id be_name srv_name\n{out}\n\n# pxname,svname\n{out}", "apiservers", [HOST]
    )


READ: dict[str, Callable[[str], object]] = {
    "facts": lambda out: reader.parse(HOST, out, LayoutConfig(), 0.0, 1.0),
    "in use": in_use,
    "survey": survey.parse,
    "balancer": balancer,
    "connections": lambda out: conntrack.parse(out, "w-1"),
    "sockets": lambda out: conntrack.sockets(out, "w-1"),
}


@pytest.mark.parametrize("what", READ)
@given(out=answers)
@example(out="pod\tetcd\tx")
@example(out=f"pod\tetcd\t{encoded('- ' * 200_000)}")
def test_an_answer_of_a_host_ends_in_no_traceback(what: str, out: str) -> None:
    with contextlib.suppress(PawlError):
        READ[what](out)
