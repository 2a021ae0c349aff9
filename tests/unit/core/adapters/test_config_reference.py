"""The JSON schema, the settings reference and the draft config match the settings structs."""

from pathlib import Path

import pytest
import yaml
from config_reference import reference

from pawl.core.adapters.config import draft, structure
from pawl.core.adapters.config.schema import json_schema
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from support.paths import ROOT


def test_settings_reference_is_up_to_date() -> None:
    page = (ROOT / "docs/reference/configuration.md").read_text()
    assert page == reference(), "run `make pages`"


def test_schema_forbids_unknown_keys() -> None:
    definitions = json_schema()["$defs"]
    assert all(d["additionalProperties"] is False for d in definitions.values())


def test_draft_has_the_structure_of_a_configuration(tmp_path: Path) -> None:
    hosts = draft.parse_hosts_csv(
        b"# name,address,roles\ncp-1,198.18.0.1,control-plane+etcd\nw-1,198.18.0.2,worker,web\n",
        "h",
    )
    text = draft.draft(tmp_path / "kubeconfig", hosts, "店", "https://198.18.0.1:6443")
    data = yaml.safe_load(text)
    assert data["cluster"] == "cluster"  # what it is called cannot be part of a file's name
    assert structure.problems_of(data, Config) == []
    assert data["hosts"][0]["roles"] == ["control-plane", "etcd"]
    assert data["hosts"][1]["pool"] == "web"


def test_host_list_reports_all_errors() -> None:
    with pytest.raises(ConfigError) as caught:
        draft.parse_hosts_csv(b"cp-1,198.18.0.1,control-plan\nw-1\n", "hosts.csv")
    assert caught.value.problems == (
        "line 1: unknown role `control-plan`; did you mean `control-plane`?",
        "line 2: expected name,address,role+role[,pool]",
    )


def test_every_setting_has_a_description() -> None:
    """A name and a default value alone are not documentation."""
    without = [line for line in reference().splitlines() if line.endswith("|  |")]
    assert without == []
