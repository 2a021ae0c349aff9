"""Waivers have an owner and an expiry date, are always shown, and never cover a safety check."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.core.adapters.yaml_file import read
from pawl.core.model import waivers as accept
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.facts.host_config import FlagUse, HostUse
from pawl.core.model.findings import Code, Finding, Severity, finding
from pawl.core.model.plan import Plan, SkippedCheck, Target, decode, encode
from pawl.core.model.release_notes import EvaluatedNote, ReleaseNote
from pawl.core.planning.planner import plan
from pawl.core.preflight.plan_evidence import PlanEvidence
from support.cluster_states import TAKEN_AT, cluster, config

TODAY = iso_date(TAKEN_AT)
TARGET = Target(kubernetes="1.37.0")
WAIVER = accept.Waiver(
    code="PAWL-U001",
    owner="ada",
    expires="2027-01-31",
    reason="change 4711",
    where="cp-1:*",
)
USE = HostUse(
    host="cp-1",
    flags=(
        FlagUse(
            component="kube-apiserver",
            flag="--feature-gates=SidecarContainers=true",
            path="/etc/kubernetes/kube-apiserver.env",
            line=1,
        ),
    ),
)
EVIDENCE = PlanEvidence(uses=(USE,))


def make_plan(*waivers: accept.Waiver, known: PlanEvidence = EVIDENCE) -> Plan:
    state = cluster()
    return plan(state, TARGET, config(state), evidence=known, waivers=waivers)


def test_no_waiver_is_offered_for_an_unread_source_while_a_fault_must_be_fixed() -> None:
    unread = finding(Code.SCAN_UNREAD, "scan", "could not be read.", "Fix that error.")
    fault = finding(Code.API_SERVER_NOT_READY, "cp-1", "is not ready.", "Repair it.")
    assert "pawl check waive PAWL-S000" in accept.format_blockers([unread])[-1]
    assert "pawl check waive" not in "".join(accept.format_blockers([fault, unread]))


def test_unwaived_blocker_rejects_plan_with_location_and_remedy() -> None:
    with pytest.raises(Refused, match=r"PAWL-U001 .*cp-1:/etc/kubernetes/kube-apiserver.env:1"):
        make_plan()


def test_waived_blocker_stays_in_the_plan_and_in_its_digest() -> None:
    upgrade_plan = make_plan(WAIVER)
    (finding,) = [f for f in upgrade_plan.findings if f.code == "PAWL-U001"]
    assert finding.severity is Severity.BLOCKER
    assert finding.waived == "waived by ada until 2027-01-31: change 4711"
    assert upgrade_plan.waivers == (WAIVER,)
    other = make_plan(replace(WAIVER, owner="bob"))
    assert other.digest != upgrade_plan.digest
    assert decode(encode(upgrade_plan)) == upgrade_plan


def test_expired_waiver_rejects_plan_and_is_reported() -> None:
    assert TODAY > "2026-01-01"
    with pytest.raises(Refused) as caught:
        make_plan(replace(WAIVER, expires="2026-01-01"))
    assert "PAWL-U001" in str(caught.value)
    assert "PAWL-K005" in str(caught.value)
    assert make_plan(replace(WAIVER, expires=TODAY))


def test_unmatched_waiver_has_no_effect_and_is_reported() -> None:
    with pytest.raises(Refused):
        make_plan(replace(WAIVER, where="cp-2:*"))
    unused = make_plan(replace(WAIVER, where="cp-2:*"), known=PlanEvidence())
    assert [f.code for f in unused.findings] == ["PAWL-K004", "PAWL-K011"]
    assert unused.waivers == ()


@pytest.mark.parametrize("code", [str(c) for c in Code if c[5] in "ECHNP"])
def test_run_safety_checks_cannot_be_waived(code: str) -> None:
    entry = {"code": code, "owner": "a", "expires": "2027-01-31", "reason": "b"}
    if code[5:] in (
        *("H015", "H045", "E011", "E022", "C011", "C017", "N013"),
        "H046",
        "H052",
        "E043",
        "H019",
        "H023",
        "H025",
        "H034",
        "H060",
        "H061",
        "H070",
        "C010",
        "C040",
    ):
        assert accept.decode([entry | {"subject": "a"}], "w", set(Code))
        return
    with pytest.raises(ConfigError, match="cannot be waived"):
        accept.decode([entry], "w", set(Code))


def test_rule_that_names_a_code_does_not_waive_a_plan_finding() -> None:
    with pytest.raises(Refused, match="PAWL-U001"):
        make_plan(replace(WAIVER, code="", rule=WAIVER.code))


def test_all_waiver_file_errors_are_reported_together() -> None:
    good = {"code": "PAWL-U001", "owner": "a", "expires": "2027-01-31", "reason": "b"}
    with pytest.raises(ConfigError) as caught:
        accept.decode(
            {
                "waivers": [
                    good,
                    {**good, "expires": "soon"},
                    {**good, "owner": " "},
                    {**good, "code": "PAWL-X999"},
                    {**good, "code": "PAWL-K001"},
                    {**good, "colour": "red"},
                    {**good, "rule": "api-removed"},
                    {**good, "code": ""},
                    {**good, "namespace": "shop"},
                ]
            },
            "waivers.yaml",
            set(Code),
        )
    assert len(caught.value.problems) == 8
    with pytest.raises(ConfigError, match="expected a list"):
        accept.decode({"waiver": []}, "waivers.yaml", set(Code))


def test_unquoted_date_stays_a_string(tmp_path: Path) -> None:
    file = tmp_path / "waivers.yaml"
    file.write_text("waivers:\n- {code: PAWL-U001, owner: a, expires: 2027-01-31, reason: b}\n")
    (waiver,) = accept.decode(read(file), str(file), set(Code))
    assert waiver.expires == "2027-01-31"


def test_plan_with_expired_waiver_cannot_start() -> None:
    assert accept.expiry_errors((WAIVER,), "2027-01-31") == ()
    assert "expired on 2027-01-31" in accept.expiry_errors((WAIVER,), "2027-02-01")[0]


def test_digest_covers_acknowledgements_and_skipped_checks() -> None:
    note = EvaluatedNote(
        item=ReleaseNote(
            id="1-a", version="1.37.0", section="U", category="urgent", text="Mind this."
        ),
        verdict="needs review",
        evidence=("not known",),
        acknowledged="ada on 2026-11-24",
    )
    full_plan = make_plan(known=PlanEvidence(notes=(note,)))
    assert full_plan.notes == (note,)
    digests = {
        full_plan.digest,
        make_plan(
            known=PlanEvidence(notes=(replace(note, acknowledged="bob on 2026-11-24"),))
        ).digest,
        make_plan(known=PlanEvidence()).digest,
        make_plan(
            known=PlanEvidence(skipped_checks=(SkippedCheck(name="scan", why="--no-scan"),))
        ).digest,
    }
    assert len(digests) == 4


def test_finding_names_the_first_valid_waiver() -> None:
    finding = Finding(
        code="PAWL-U001",
        severity=Severity.BLOCKER,
        subject="x",
        message="m",
        remedy="r",
        where="cp-1:/x:1",
    )
    expired = replace(WAIVER, expires="2020-01-01", owner="old")
    (first, *rest), used = accept.apply([finding], (expired, WAIVER), TODAY)
    assert first.waived.startswith("waived by ada")
    assert used == (WAIVER,)
    assert [f.code for f in rest] == ["PAWL-K005"]
