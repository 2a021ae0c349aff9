"""Tests for durations with units in pawl.yaml."""

import re
from pathlib import Path
from typing import Any

import pytest

from pawl.core.adapters.config.load import parse_config
from pawl.core.adapters.config.schema import json_schema
from pawl.core.model.durations import format_duration_setting
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config

MINIMAL = {
    "cluster": "shop",
    "hosts": [{"name": "cp-1", "address": "127.0.0.1", "roles": ["control-plane", "etcd"]}],
    "ssh": {"key": "key", "known_hosts": "known_hosts"},
    "etcd": {"ca": "ca.crt", "cert": "etcd.crt", "key": "etcd.key"},
    "api": {"endpoint": "https://127.0.0.1:6443", "kubeconfig": "kubeconfig"},
}


def parse(**sections: Any) -> Config:
    return parse_config(MINIMAL | sections, Path("pawl.yaml"), offline=True)


def errors(**sections: Any) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as caught:
        parse(**sections)
    return caught.value.problems


@pytest.mark.parametrize(
    ("value", "seconds"),
    [("15m", 900), ("90s", 90), ("1h30m", 5400), ("500ms", 0.5), ("1.5d", 129_600), (45, 45)],
)
def test_duration_is_converted_to_seconds(value: object, seconds: float) -> None:
    assert parse(policy={"soak": {"etcd": value}}).policy.soak.etcd == seconds


def test_durations_are_converted_in_lists_mappings_and_optional_settings() -> None:
    config = parse(
        cluster="15m",
        load_balancer={"kind": "local", "drain_delay": "3m"},
        policy={"window": [{"rule": "FREQ=DAILY", "duration": "8h"}]},
    )
    assert config.cluster == "15m"
    assert config.load_balancer is not None
    assert config.load_balancer.drain_delay == 180
    assert config.policy.window[0].duration == 28_800


@pytest.mark.parametrize("value", ["15 min", "m", "-5s", "5", "1h30", "5s\n", "9" * 400 + "s"])
def test_invalid_duration_is_rejected_with_examples(value: str) -> None:
    assert errors(policy={"soak": {"etcd": value}}) == (
        f"policy.soak.etcd: invalid value `{value}`; expected a duration ≥ 0s, such as 90s, 15m "
        "or 1h30m (default: 15m)",
    )


def test_duration_with_unit_is_checked_against_its_limits() -> None:
    (error,) = errors(policy={"window": [{"rule": "FREQ=DAILY", "duration": "30s"}]})
    assert error.startswith(
        "policy.window[0].duration: invalid value `30s`; expected a duration ≥ 1m "
    )


def test_window_rule_is_validated_when_its_duration_has_a_unit() -> None:
    (error,) = errors(policy={"window": [{"rule": "sometimes", "duration": "8h"}]})
    assert error.startswith("policy.window[0].rule")


def test_json_schema_accepts_durations_with_units() -> None:
    schema = json_schema()["$defs"]["SoakConfig"]["properties"]["etcd"]
    assert schema["type"] == ["number", "string"]
    assert re.search(schema["pattern"], "1h30m")
    assert not re.search(schema["pattern"], "15 min")


@pytest.mark.parametrize(
    ("seconds", "text"), [(0, "0s"), (0.2, "200ms"), (90, "90s"), (900, "15m"), (86_400, "1d")]
)
def test_duration_is_formatted_with_the_largest_exact_unit(seconds: float, text: str) -> None:
    assert format_duration_setting(seconds) == text
