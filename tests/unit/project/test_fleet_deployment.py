"""The commands, settings, extras, files and volumes that deploy/fleet refers to all exist."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

import pytest
import yaml

from pawl import __version__
from pawl.cli.application import app
from pawl.core.adapters.config import load_config
from pawl.core.adapters.config.fleet import load_fleet
from support.fleet import Site
from support.paths import ROOT

TEXTS = {file.name: file.read_text() for file in (ROOT / "deploy/fleet").iterdir()}
POD = yaml.safe_load(TEXTS["workers.yaml"])["spec"]["template"]["spec"]
[WORKER], [KEYS] = POD["containers"], POD["initContainers"]
SERVICE, DEPLOYMENT = yaml.safe_load_all(TEXTS["web-ui.yaml"])
WEB_UI = DEPLOYMENT["spec"]["template"]["spec"]
UNITS = {name: text for name, text in TEXTS.items() if name.endswith(".service")}


@pytest.mark.parametrize(
    "words",
    [
        WORKER["args"],
        WEB_UI["containers"][0]["args"],
        *(re.findall(r"ExecStart=/\S+/pawl (.+)", text)[0].split() for text in UNITS.values()),
    ],
    ids=["worker", "page", *UNITS],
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
    Site(tmp_path, "eu-1")
    file = tmp_path / "fleet.yaml"
    file.write_text("clusters: ['*/pawl.yaml']\n" + settings.replace("#   ", ""))
    page, (pawl, sign_in) = load_fleet(file).web_ui, WEB_UI["containers"]
    assert page.trusted_proxies == ("127.0.0.1",)
    [port] = pawl["ports"]
    assert pawl["args"][-1] == f"0.0.0.0:{port['containerPort']}"
    assert f"--upstream=http://127.0.0.1:{port['containerPort']}" in sign_in["args"]
    assert f"--redirect-url={page.url}/oauth2/callback" in sign_in["args"]
    by_name = {p["name"]: p["targetPort"] for p in SERVICE["spec"]["ports"]}
    assert by_name == {"http": sign_in["ports"][0]["name"], "metrics": port["name"]}
    assert SERVICE["spec"]["selector"] == DEPLOYMENT["spec"]["template"]["metadata"]["labels"]


def test_web_ui_has_no_cluster_credentials() -> None:
    """It only reads the database, which needs the two files named in the workers' settings."""
    [secret] = [v["secret"] for v in WEB_UI["volumes"] if v["name"] == "secret"]
    store = re.findall(r"^#   store: .+$", TEXTS["workers.yaml"], re.MULTILINE)[0]
    assert {i["path"] for i in secret["items"]} == set(re.findall(r"keys/([\w.-]+)", store))
    mounted = {m["name"] for c in WEB_UI["containers"] for m in c.get("volumeMounts", ())}
    assert {*mounted, "secret"} == {v["name"] for v in WEB_UI["volumes"]}


def test_settings_suggested_in_the_worker_manifest_are_valid(tmp_path: Path) -> None:
    """Every path in those settings and in the command is on a mounted volume."""
    settings = re.findall(
        r"^#   ((?:store|state|backup): .+)$", TEXTS["workers.yaml"], re.MULTILINE
    )
    file = Site(tmp_path, "eu-1").file
    file.write_text("\n".join([file.read_text(), *settings]))
    config = load_config(file, offline=True)
    passwords = re.findall("passfile=(.+)", config.store)
    named = [config.state, config.backup.directory, *passwords, WORKER["args"][-1]]
    assert len(named) == 4
    places = {m["name"]: m["mountPath"] for c in (KEYS, WORKER) for m in c["volumeMounts"]}
    assert set(places) == {v["name"] for v in POD["volumes"]}
    assert all(any(Path(n).is_relative_to(p) for p in places.values()) for n in named)


def test_container_image_has_its_requirements() -> None:
    image = TEXTS["Containerfile"]
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for extras in re.findall(r"\[([a-z,]+)\]'", "".join(TEXTS.values())):
        assert set(extras.split(",")) <= set(project["optional-dependencies"])
    for copied in re.findall(r"^COPY (.+) \S+$", image, re.MULTILINE):
        assert all((ROOT / file).exists() for file in copied.split())
    assert "--require-hashes" in image
    assert all("--no-index" in line for line in image.splitlines() if "pip install" in line)
    assert f"--uid {POD['securityContext']['runAsUser']}" in image
    ours = (KEYS, WORKER, WEB_UI["initContainers"][0], WEB_UI["containers"][0])
    assert {c["image"].rpartition(":")[2] for c in ours} == {__version__}
