"""The commands, settings, extras, files and volumes that the deployments refer to all exist."""

import re
import tomllib
from pathlib import Path

import pytest
import yaml

from pawl import __version__
from pawl.cli.application import app
from pawl.core.adapters.config import load_config
from support.paths import ROOT
from support.sites import Site

TEXTS = {file.name: file.read_text() for file in (ROOT / "deploy/web-ui").iterdir()}
TEXTS["Containerfile"] = (ROOT / "deploy/Containerfile").read_text()
SERVICE, DEPLOYMENT = yaml.safe_load_all(TEXTS["web-ui.yaml"])
WEB_UI = DEPLOYMENT["spec"]["template"]["spec"]
WORKFLOW = next(yaml.safe_load_all((ROOT / "deploy/argo/upgrade.yaml").read_text()))["spec"]
[JOB] = [template["container"] for template in WORKFLOW["templates"] if "container" in template]
UNITS = {name: text for name, text in TEXTS.items() if name.endswith(".service")}


@pytest.mark.parametrize(
    "words",
    [
        WEB_UI["containers"][0]["args"],
        *(re.findall(r"ExecStart=/\S+/pawl (.+)", text)[0].split() for text in UNITS.values()),
    ],
    ids=["page", *UNITS],
)
def test_deployed_commands_parse(words: list[str]) -> None:
    app.parse_args(words, exit_on_error=False, print_error=False)


def test_runs_outlive_the_web_ui_that_started_them() -> None:
    """By default, systemd kills all of a unit's processes and removes its private /tmp."""
    unit = UNITS["pawl-serve.service"]
    assert "\nKillMode=process\n" in unit
    assert not re.search("^PrivateTmp=", unit, re.MULTILINE)


def test_web_ui_is_reachable_only_through_the_auth_proxy(tmp_path: Path) -> None:
    """The settings suggested in the manifest are valid and match the proxy in the pod."""
    [settings] = re.findall(r"^#   web_ui:\n(?:#     .+\n)+", TEXTS["web-ui.yaml"], re.MULTILINE)
    file = Site(tmp_path, "eu-1").file
    file.write_text(file.read_text() + settings.replace("#   ", ""))
    page, (pawl, sign_in) = load_config(file, offline=True).web_ui, WEB_UI["containers"]
    assert page.trusted_proxies == ("127.0.0.1",)
    [port] = pawl["ports"]
    assert pawl["args"][-1] == f"0.0.0.0:{port['containerPort']}"
    assert f"--upstream=http://127.0.0.1:{port['containerPort']}" in sign_in["args"]
    assert f"--redirect-url={page.url}/oauth2/callback" in sign_in["args"]
    by_name = {p["name"]: p["targetPort"] for p in SERVICE["spec"]["ports"]}
    assert by_name == {"http": sign_in["ports"][0]["name"], "metrics": port["name"]}
    assert SERVICE["spec"]["selector"] == DEPLOYMENT["spec"]["template"]["metadata"]["labels"]


def test_web_ui_has_no_cluster_credentials() -> None:
    """It only reads the database."""
    [secret] = [v["secret"] for v in WEB_UI["volumes"] if v["name"] == "secret"]
    assert {i["path"] for i in secret["items"]} == {"pgpass", "db-ca.crt"}
    mounted = {m["name"] for c in WEB_UI["containers"] for m in c.get("volumeMounts", ())}
    assert {*mounted, "secret"} == {v["name"] for v in WEB_UI["volumes"]}


def test_container_image_has_its_requirements() -> None:
    image = TEXTS["Containerfile"]
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for extras in re.findall(r"\[([a-z,]+)\]'", "".join(TEXTS.values())):
        assert set(extras.split(",")) <= set(project["optional-dependencies"])
    for copied in re.findall(r"^COPY (.+) \S+$", image, re.MULTILINE):
        assert all((ROOT / file).exists() for file in copied.split())
    assert "--require-hashes" in image
    assert all("--no-index" in line for line in image.splitlines() if "pip install" in line)
    assert f"--uid {WEB_UI['securityContext']['runAsUser']}" in image
    ours = (JOB, WEB_UI["initContainers"][0], WEB_UI["containers"][0])
    assert {c["image"].rpartition(":")[2] for c in ours} == {__version__}


@pytest.mark.parametrize("apply", ["true", "false"])
def test_workflow_approves_plans_only_outside_of_the_recheck(apply: str) -> None:
    words = [word.replace("{{inputs.parameters.apply}}", apply) for word in JOB["args"]]
    _, bound, _ = app.parse_args(words, exit_on_error=False, print_error=False)
    assert bound.arguments["options"].yes == (apply == "true")
