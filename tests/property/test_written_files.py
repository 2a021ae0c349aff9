"""pawl reads back everything that it writes to a file that users also edit."""

import tempfile
from pathlib import Path

from hypothesis import example, given, settings
from hypothesis import strategies as st

from pawl.app.check import waivers
from pawl.app.simulated import demo
from pawl.core.adapters import yaml_file
from pawl.core.adapters.config.draft import render_config
from pawl.core.documents.values import documents
from pawl.core.documents.writing import dump
from pawl.core.model.release_notes import Acknowledgement
from pawl.core.model.settings.config import Config
from pawl.core.model.waivers import Waiver
from pawl.infra.terraform import hcl, variables

SEEDED = settings(max_examples=40, derandomize=True, database=None)
AMBIGUOUS = "0048213 1.20 1e3 0o17 1:30 1_0 .inf off No y null ~ << = - #a 2027-01-31 *a !a"
TEXT = st.one_of(
    st.sampled_from(AMBIGUOUS.split()),
    st.text(" \t\r\n\x85\u2028\ufeff#:-'\"\\aé😀", max_size=8),
    st.text(st.characters(codec="utf-8"), max_size=20),
).filter(str.strip)
WAIVER_FILES = st.sampled_from(
    [
        "",
        "# none",
        "---\n",
        "waivers:\n",
        "waivers: []  # none\n",
        "waivers: ~\r\n",
        "acknowledgments:",
    ]
)


@SEEDED
@given(WAIVER_FILES, st.sampled_from(["utf-8", "utf-8-sig", "utf-16"]), TEXT, TEXT)
@example("", "utf-8", "a", "0048213")
@example("", "utf-8", "a", ":\x85")
def test_waivers_and_acknowledgments_are_read_back(start, encoding, owner, reason):
    added = [
        Waiver(code="PAWL-U003", subject=subject, owner=owner, reason=reason, expires="2027-01-31")
        for subject in (reason, f"other {reason}")
    ]
    note = Acknowledgement(item="12e45", by="007", at="2027-01-01", note=reason)
    with tempfile.TemporaryDirectory() as directory:
        (file := Path(directory, "waivers.yaml")).write_bytes(start.encode(encoding))
        waivers.add(file, added[:1], "2027-01-01")
        waivers.acknowledge(file, note)
        waivers.add(file, added[1:], "2027-01-01")
        assert list(waivers.load(file).by_code) == added
        assert waivers.load_acknowledgments(file) == (note,)
        text = file.read_bytes().decode(encoding)
        assert text.count("\r\n") == (text.count("\n") if "\r" in start else 0)


@SEEDED
@given(TEXT, st.integers(), st.floats(allow_nan=False, allow_infinity=False), st.booleans())
def test_generated_configuration_is_read_back(text, integer, number, boolean):
    data = {
        "cluster": text,
        "hosts": [{"name": text, "roles": [text], "ssh_port": integer}],
        "api": {"endpoint": text, "direct": boolean},
        "policy": {"soak": {"node": number}, "limits": {"pools": {text: {"max_surge": integer}}}},
    }
    with tempfile.TemporaryDirectory() as directory:
        (file := Path(directory, "pawl.yaml")).write_bytes(render_config(data, ["a"]).encode())
        assert yaml_file.read(file, Config) == data


@SEEDED
@given(st.sampled_from([0.5, 1, 100_000, 1e7, 2.5e20, 1e-7]))
def test_demo_speed_is_read_back(speed):
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "pawl.yaml")
        file.write_text(demo.CONFIG.format(cluster="demo", speed=speed, hosts=""))
        assert yaml_file.read(file, Config)["simulator"] == {"speed": speed}


@SEEDED
@given(TEXT)
def test_saved_kubeconfig_is_read_back(text):
    document = {"users": [{"name": text, "user": {"token": text}}]}
    assert [each for _, each in documents(dump(document).encode())] == [document]


@SEEDED
@given(
    st.sampled_from(["", "# v", 'v = "1" # é', "v = null\r\n", 'm = { v = "1" }\n\n']),
    st.from_regex(r"([a-z./]+:)?v?\d\.\d\d\.\d([-+][a-z.*]+)?", fullmatch=True),
)
def test_terraform_variable_is_read_back(start, version):
    written = variables.with_value(start, "v", version, is_json=False)
    top_level = [a for a in hcl.assignments(written) if a.name == "v" and not a.is_in_map]
    assert [found.value for found in top_level] == [version]
    written = variables.with_value('{"a": 1}', "v", version, is_json=True)
    assert variables.json_values(written) == {"a": 1, "v": version}
