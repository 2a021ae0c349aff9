"""Each kind of step has one builder, step IDs have no meaning, and a plan is sealed once."""

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import get_args

import pytest

import pawl
from pawl.core.model.actions import AnyAction
from pawl.core.model.plan import Phase

SOURCE = Path(pawl.__file__).parent
OTHER_BUILDERS = {
    ("MaintainNode", "core/planning/downgrade.py:_uncordon_other_nodes"): "It only uncordons.",
    ("UpgradeNode", "core/planning/repair.py"): "A repair starts a kubelet without a drain.",
    ("StageBinaries", "core/planning/repair.py"): "A repair stages while the API is down.",
    ("UpdateInventory", "core/planning/kubespray.py:_with_etcd_updates"): "It sets only etcd.",
}
STEP_ID = r"(?:\b(?:\w*step\w*|s|each|following|upgrade)\.id|\.step|\bstep(?:_id)?)\b"
STRING_METHODS = r"(?:startswith|endswith|r?split|r?partition|removeprefix|removesuffix|r?find)"
PARSING = re.compile(
    rf"{STEP_ID}\.{STRING_METHODS}\("
    rf"|\.id\.{STRING_METHODS}\("
    rf"|{STEP_ID}\[[\d:-]"
    rf"|[\"'] (?:not )?in \w*{STEP_ID}(?![.(])"
    rf"|{STEP_ID} [=!]= f?[\"']\w"
    rf"|\bre\.\w+\(.*, \w*{STEP_ID}\)"
)
ID_LITERAL = re.compile(rf"[\"'](?:{'|'.join((*get_args(Phase), 'rollback', 'repair'))})/")


@cache
def sources() -> dict[str, str]:
    paths = (p for p in SOURCE.rglob("*") if p.suffix in (".py", ".html", ".js"))
    return {str(p.relative_to(SOURCE)): p.read_text() for p in paths if "vendored" not in p.parts}


def calls(path: str) -> Iterator[tuple[str, str]]:
    """Yield the name that each call uses, and the outermost function that contains the call."""
    for top in ast.parse(sources()[path]).body:
        for function in top.body if isinstance(top, ast.ClassDef) else [top]:
            for call in ast.walk(function):
                if isinstance(call, ast.Call):
                    name = getattr(call.func, "id", "") or getattr(call.func, "attr", "")
                    yield name, f"{path}:{getattr(function, 'name', '')}"


def test_each_kind_of_step_is_built_in_one_function() -> None:
    actions, builders = {kind.__name__ for kind in get_args(AnyAction)}, defaultdict(set)
    for path in (path for path in sources() if path.startswith("core/planning/")):
        for name, function in calls(path):
            if name in actions and not {(name, path), (name, function)} & OTHER_BUILDERS.keys():
                builders[name].add(function)
    assert len(builders) > 20
    assert {name: found for name, found in builders.items() if len(found) > 1} == {}


@pytest.mark.parametrize(
    "line",
    [
        'step.id.split("/")[1]',
        'event.step.endswith(f"/{host}")',
        'step_id.partition("/")',
        '{% if "soak" in step.id %}',
        'if s.id == "verify":',
        "record.backup.step[:4]",
        're.match("etcd", event.step)',
    ],
)
def test_scan_recognizes_a_parsed_step_id(line: str) -> None:
    assert PARSING.search(line)


def test_nothing_parses_a_step_id() -> None:
    found = [(path, m[0]) for path, text in sources().items() for m in PARSING.finditer(text)]
    assert found == []


def test_only_the_planner_knows_how_step_ids_are_spelled() -> None:
    """`check` handles no plans, but has similar names of other things."""
    users = {path for path, text in sources().items() if ID_LITERAL.search(text)}
    assert {path for path in users if not path.startswith(("core/planning/", "check/"))} == {
        "core/model/facts/certificates.py",  # kubeadm has a directory named etcd.
        "core/model/plan.py",  # Plans of earlier formats store their kind only in the IDs.
        "core/model/rollout.py",  # A docstring has the name of a rollout as an example.
    }


def test_each_way_to_make_a_plan_seals_it_in_one_place() -> None:
    paths = [path for path, text in sources().items() if ".with_digest(" in text]
    found = [function for path in paths for name, function in calls(path) if name == "with_digest"]
    assert sorted(found) == [
        "app/planning/plan.py:plan_for_state",
        "app/planning/plan.py:plan_with_state",
        "app/rollbacks/planning.py:plan_for_target",
        "core/planning/planner.py:plan",
    ]
