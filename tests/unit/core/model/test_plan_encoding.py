"""The plan as data: its digest, decoding, and rejection of unknown content."""

import hashlib
import json

import pytest
from msgspec.structs import replace

from pawl.core.model.graceful_stop import GracefulStop
from pawl.core.model.plan import Target, decode, digest_of, encode
from pawl.core.planning.planner import plan
from support.cluster_states import cluster, config

STATE = cluster()
PLAN = plan(STATE, Target(kubernetes="1.37.0", etcd="3.6.14"), config(STATE))


def tampered(change: object) -> bytes:
    raw = json.loads(encode(PLAN))
    change(raw)  # type: ignore[operator]
    return json.dumps(raw).encode()


def test_plan_round_trips_through_json() -> None:
    assert decode(encode(PLAN)) == PLAN


def test_changed_plan_does_not_decode() -> None:
    def longer_soak(raw: dict[str, list[dict[str, object]]]) -> None:
        raw["steps"][5]["why"] = "because"

    with pytest.raises(ValueError, match="changed after it was made"):
        decode(tampered(longer_soak))


def test_unknown_action_is_refused_with_its_path() -> None:
    def set_unknown_kind(raw: dict[str, list[dict[str, dict[str, str]]]]) -> None:
        raw["steps"][3]["action"]["kind"] = "format-disk"

    with pytest.raises(ValueError, match=r"format-disk.*\$\.steps\[3\]\.action"):
        decode(tampered(set_unknown_kind))


def test_unknown_field_of_an_action_is_refused() -> None:
    def smuggle(raw: dict[str, list[dict[str, dict[str, str]]]]) -> None:
        raw["steps"][3]["action"]["shell"] = "rm -rf /"

    with pytest.raises(ValueError, match=r"shell.*\$\.steps\[3\]\.action"):
        decode(tampered(smuggle))


@pytest.mark.parametrize("value", ["/tmp/binary", "../etcd", "-rf", "a b", "etcd\n", "$(id)"])
def test_action_fields_reject_paths_and_options(value: str) -> None:
    """Every string of every action is typed, except the ones that are only displayed."""
    displayed = {"kind", "scope", "approval", "consequence"}
    steps = {s["action"]["kind"]: s for s in json.loads(encode(PLAN))["steps"]}
    for step in steps.values():
        for field, text in step["action"].items():
            if isinstance(text, str) and field not in displayed:
                edited = {**step, "action": {**step["action"], field: value}}
                with pytest.raises(ValueError, match=rf"action\.{field}"):
                    decode(json.dumps({**json.loads(encode(PLAN)), "steps": [edited]}).encode())


def test_flag_with_one_dash_is_rejected() -> None:
    stop = GracefulStop(flags=("-anonymous-auth=true",))
    with pytest.raises(ValueError, match="graceful_stops"):
        decode(encode(replace(PLAN, graceful_stops={"cp-1": stop}).with_digest()))


def test_another_schema_is_refused() -> None:
    newer = replace(PLAN, schema=99).with_digest()
    with pytest.raises(ValueError, match="schema 99"):
        decode(encode(newer))


def test_plan_holds_no_paths_keys_or_addresses() -> None:
    text = encode(PLAN).decode()
    for secret in ("known_hosts", "etcd.key", "198.18.", "PRIVATE"):
        assert secret not in text


def signed(raw: dict[str, object]) -> bytes:
    """Return a plan's JSON with the digest that its author would compute."""
    text = json.dumps(
        raw | {"digest": ""}, sort_keys=True, separators=(",", ":"), ensure_ascii=False
    )
    return json.dumps(raw | {"digest": hashlib.sha256(text.encode()).hexdigest()}).encode()


def test_plan_of_another_version_keeps_its_digest_and_its_known_parts() -> None:
    raw = json.loads(encode(PLAN)) | {"schema": 99, "pawl_version": "9.0.0", "new": 1}
    raw["steps"][3]["action"]["kind"] = "removed"
    node = next(s["action"] for s in raw["steps"] if s["action"]["kind"] == "upgrade-node")
    node |= {"kubeadm": "removed", "new": 1}

    found = decode(signed(raw), allow_other_schema=True)

    assert digest_of(found) == json.loads(signed(raw))["digest"]
    assert (found.source, found.target, found.pawl_version) == (PLAN.source, PLAN.target, "9.0.0")
    assert [s.action for s in found.steps] == [s.action for s in PLAN.steps[:3] + PLAN.steps[4:]]
    assert {name for s in found.steps for name in s.after} <= {s.id for s in found.steps}
    with pytest.raises(ValueError, match=r"made by pawl 9\.0\.0"):
        decode(signed(raw))


def test_field_that_was_added_without_a_new_schema_is_not_reported_as_tampering() -> None:
    raw = json.loads(encode(PLAN))
    del raw["probe_load"]
    assert decode(signed(raw), allow_other_schema=True).steps == PLAN.steps
    with pytest.raises(ValueError, match="Create a new plan"):
        decode(signed(raw))


@pytest.mark.parametrize("schema", [22, 23])
@pytest.mark.parametrize(
    ("prefix", "kind"),
    [
        ("", "upgrade"),
        ("rollback/", "rollback"),
        ("repair/", "repair"),
        ("rollback/repair/", "rollback-repair"),
    ],
)
def test_kind_of_an_earlier_format_is_derived(schema, prefix, kind) -> None:
    raw = json.loads(encode(PLAN)) | {"schema": schema}
    del raw["kind"]
    for step in raw["steps"]:
        step |= {"id": prefix + step["id"], "after": [prefix + name for name in step["after"]]}

    found = decode(signed(raw), allow_other_schema=schema == 22)

    assert (found.kind, len(found.steps)) == (kind, len(PLAN.steps))
    assert json.loads(encode(found)) == json.loads(signed(raw))


def test_kind_that_was_added_to_an_earlier_format_has_no_effect() -> None:
    raw = json.loads(encode(replace(PLAN, schema=23).with_digest())) | {"kind": "rollback"}
    assert decode(json.dumps(raw).encode()).kind == "upgrade"


def test_another_schema_does_not_bypass_the_digest() -> None:
    with pytest.raises(ValueError, match="changed after it was made"):
        decode(tampered(lambda raw: raw.update(schema=1)), allow_other_schema=True)


def test_another_schema_does_not_bypass_the_validation_of_names() -> None:
    raw = json.loads(encode(PLAN)) | {"schema": 1}
    next(s["action"] for s in raw["steps"] if "host" in s["action"])["host"] = "$(id)"
    assert b"$(id)" not in encode(decode(signed(raw), allow_other_schema=True))
