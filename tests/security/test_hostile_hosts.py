"""Data that a host reports over SSH or through its kubelet cannot affect other hosts."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import msgspec
import pytest
import yaml
from msgspec.structs import replace

from pawl.app.discovery.draft import draft_config
from pawl.core.adapters.config.draft import render_config
from pawl.core.adapters.kube.reader import hosts_of
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.facts.survey import Survey, SurveyedNode
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.kube.facts import CONTROL_PLANE
from pawl.core.model.settings.machines import HostConfig
from pawl.core.verify.prober.services import eligible_address
from support.discovered_hosts import BALANCER, STACKED, cluster, kubespray, own_layout, pod
from support.hostile_input import CONTROL_CHARACTERS, TEXTS, cpu_time_limit

SURVEYS = {"kubeadm": cluster(STACKED, BALANCER), "kubespray": kubespray(), "units": own_layout()}
WORKER = "10.0.0.21"
HOSTILE_HOSTS = ("10.0.0.10", "10.0.0.11", WORKER)
"""The load balancer, a control plane node and a worker."""


def with_text(data: Any, text: str) -> Iterator[Any]:
    """Yield a copy of the data for each string, with that string or its flag value replaced."""
    if isinstance(data, str):
        name, equals, _ = data.partition("=")
        yield f"{name}={text}" if equals else text
    elif isinstance(data, dict):
        for key, value in data.items():
            yield from ({**data, key: other} for other in with_text(value, text))
    elif isinstance(data, list | tuple):
        for at, value in enumerate(data):
            yield from ([*data[:at], other, *data[at + 1 :]] for other in with_text(value, text))


@pytest.mark.parametrize("layout", SURVEYS)
@pytest.mark.parametrize("text", TEXTS.values(), ids=TEXTS)
def test_init_writes_hostile_text_only_as_a_value_or_comment(text: str, layout: str) -> None:
    honest = msgspec.to_builtins(SURVEYS[layout])
    drafts = {}
    for address in honest["hosts"].keys() & HOSTILE_HOSTS:
        for tampered in with_text(honest["hosts"][address], text):
            seen = msgspec.convert(
                {**honest, "hosts": {**honest["hosts"], address: tampered}}, Survey
            )
            with cpu_time_limit(), suppress(PawlError):
                draft = draft_config(seen)
                drafts[repr(draft)] = draft
    assert drafts
    for draft in drafts.values():
        written = render_config(draft.config, draft.notes)
        assert yaml.safe_load(written) == draft.config
        assert not CONTROL_CHARACTERS.search(written)


def with_worker_fields(seen: Survey, **fields: Any) -> Survey:
    """Return the survey with these fields of the worker replaced."""
    return replace(seen, hosts=seen.hosts | {WORKER: replace(seen.hosts[WORKER], **fields)})


def test_worker_cannot_change_the_settings_of_other_hosts() -> None:
    assert (
        draft_config(with_worker_fields(SURVEYS["kubeadm"], rpm=True)).config
        == draft_config(SURVEYS["kubeadm"]).config
    )
    with pytest.raises(Refused, match="kubelet on w-1"):
        draft_config(
            with_worker_fields(
                SURVEYS["units"], components=(pod("kubelet"),), manifests="/etc/evil"
            )
        )


@pytest.mark.parametrize("address", ["10.0.0.11", "10.0.0.31"])
def test_init_rejects_a_worker_that_claims_the_address_of_another_host(address: str) -> None:
    seen = SURVEYS["units"]
    forged = replace(seen.api, nodes=(SurveyedNode(name="w-1", address=address),))
    with pytest.raises(Refused, match=r"node w-1 reports the address of (cp|etcd)-1"):
        draft_config(replace(seen, api=forged))


def test_init_reports_a_worker_with_a_different_hostname() -> None:
    assert (
        "w-1 is shop-7"
        in draft_config(with_worker_fields(SURVEYS["kubeadm"], name="shop-7")).notes[0]
    )


def node(name: str, address: str) -> dict[str, Any]:
    status = {
        "conditions": [{"type": "Ready", "status": "True"}],
        "addresses": [{"type": "InternalIP", "address": address}],
    }
    labels = {CONTROL_PLANE[0]: ""} if name == "labelled" else {}
    return {"metadata": {"name": name, "labels": labels}, "status": status}


@pytest.mark.parametrize("text", TEXTS.values(), ids=TEXTS)
def test_prober_connects_to_nodes_only_by_ip_address(text: str) -> None:
    assert eligible_address(msgspec.convert(node("w-1", "10.0.0.21"), NodePart)) == "10.0.0.21"
    assert (
        eligible_address(msgspec.convert(node("w-1", text), NodePart))
        == eligible_address(msgspec.convert(node("w-1", "::1%a..b"), NodePart))
        == ""
    )


@pytest.mark.parametrize(
    ("addresses", "found"),
    [
        ({"a": "10.0.0.1", "b": "10.0.0.2"}, {"a": "w-1", "b": "w-2"}),
        ({"w-1": "10.0.0.2", "b": "10.0.0.2"}, {"w-1": "w-1", "b": "w-2"}),
        ({"w-1": "10.0.0.1", "b": "10.0.0.1"}, {"w-1": "w-1", "b": ""}),
        ({"a": "10.0.0.1", "b": "10.0.0.1"}, {"a": "", "b": ""}),
        ({"a": "10.0.0.3", "b": "10.0.0.4"}, {"a": "", "b": ""}),
        ({"labelled": "10.0.0.4"}, {"labelled": "cp"}),
    ],
)
def test_node_cannot_claim_another_host_by_its_address(
    addresses: dict[str, str], found: dict[str, str]
) -> None:
    hosts = [HostConfig(name=f"w-{n}", address=f"10.0.0.{n}", roles=("worker",)) for n in (1, 2)]
    hosts += [
        HostConfig(name="etcd", address="10.0.0.3", roles=("etcd",)),
        HostConfig(name="cp", address="10.0.0.4", roles=("control-plane",)),
    ]
    nodes = msgspec.convert([node(*each) for each in addresses.items()], list[NodePart])
    assert hosts_of(nodes, hosts) == found
