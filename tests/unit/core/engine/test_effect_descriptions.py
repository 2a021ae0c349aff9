"""The progress display describes every change without its internal name."""

import re
from typing import get_args

from pawl.core.decision.activity import current_activity
from pawl.core.model.effect_descriptions import DESCRIPTIONS
from pawl.core.model.events import EffectDone, EffectIntended
from pawl.core.model.pod_network import TEST_EFFECT
from pawl.core.model.replay import fold
from pawl.core.model.run_state import MOVES
from pawl.core.ports.temporary_changes import ChangeKind
from support.paths import ROOT

CALL = re.compile(r"(?:ctx\.effect\(|gate\.destructive\(\s*[\w.]+,)\s*([^,]+),")
COMPUTED = {
    "name": (),  # The gate passes on its argument.
    "TEST_EFFECT": (TEST_EFFECT,),
    "effect": ("disable-scale-down", "restore-scale-down"),
    "planned.kind": get_args(ChangeKind),
    'f"revert-{change.kind}"': [f"revert-{kind}" for kind in get_args(ChangeKind)],
}


def test_every_effect_has_a_description() -> None:
    code = "".join(p.read_text(encoding="utf-8") for p in (ROOT / "src/pawl").rglob("*.py"))
    names = {name for arg in CALL.findall(code) for name in COMPUTED.get(arg, [arg.strip('"')])}
    assert names == set(DESCRIPTIONS)


def test_activity_names_the_host_and_not_the_effect() -> None:
    for name in DESCRIPTIONS.keys() - MOVES:
        for kind in (EffectIntended, EffectDone):
            event = kind(at=0.0, run="r", step="", effect=name, target="cp-1/etcd 3.6.14")
            text = current_activity(fold([event]), 0.0) or ""
            assert re.match(r"(finished )?[a-z]+ing ", text)
            assert "-" not in name or name not in text
            assert "cp-1" in text or name == "delete-pod-copies"
