"""What deploy/fleet names is there: commands, settings, extras, files and volumes."""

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
SERVICE, DEPLOYMENT = yaml.safe_load_all(TEXTS["page.yaml"])
PAGE = DEPLOYMENT["spec"]["template"]["spec"]
UNITS = {name: text for name, text in TEXTS.items() if name.endswith(".service")}


@pytest.mark.parametrize(
    "words",
    [
        WORKER["args"],
        PAGE["containers"][0]["args"],
        *(re.findall(r"ExecStart=/\S+/pawl (.+)", text)[0].split() for text in UNITS.values()),
    ],
    ids=["worker", "page", *UNITS],
)
def test_their_commands_are_understood(words: list[str]) -> None:
    app.parse_args(words, exit_on_error=False, print_error=False)


def test_runs_outlive_the_page_that_has_started_them() -> None:
    """By default systemd ends all that a unit has started, and takes its /tmp away."""
    unit = UNITS["pawl-serve.service"]
    assert "\nKillMode=process\n" in unit
    assert not re.search("^PrivateTmp=", unit, re.MULTILINE)


def test_people_reach_the_page_through_the_sign_in_alone(tmp_path: Path) -> None:
    """The settings that the manifest asks for are some, and are about the proxy in its pod."""
    [asked] = re.findall(r"^#   page:\n(?:#     .+\n)+", TEXTS["page.yaml"], re.MULTILINE)
    Site(tmp_path, "eu-1")
    file = tmp_path / "fleet.yaml"
    file.write_text("clusters: ['*/pawl.yaml']\n" + asked.replace("#   ", ""))
    page, (pawl, sign_in) = load_fleet(file).page, PAGE["containers"]
    assert page.trusted_proxies == ("127.0.0.1",)
    [port] = pawl["ports"]
    assert pawl["args"][-1] == f"0.0.0.0:{port['containerPort']}"
    assert f"--upstream=http://127.0.0.1:{port['containerPort']}" in sign_in["args"]
    assert f"--redirect-url={page.url}/oauth2/callback" in sign_in["args"]
    by_name = {p["name"]: p["targetPort"] for p in SERVICE["spec"]["ports"]}
    assert by_name == {"http": sign_in["ports"][0]["name"], "metrics": port["name"]}
    assert SERVICE["spec"]["selector"] == DEPLOYMENT["spec"]["template"]["metadata"]["labels"]


def test_the_page_has_no_key_of_a_cluster() -> None:
    """It reads the database alone, for which the workers' settings name two files."""
    [secret] = [v["secret"] for v in PAGE["volumes"] if v["name"] == "secret"]
    store = re.findall(r"^#   store: .+$", TEXTS["workers.yaml"], re.MULTILINE)[0]
    assert {i["path"] for i in secret["items"]} == set(re.findall(r"keys/([\w.-]+)", store))
    mounted = {m["name"] for c in PAGE["containers"] for m in c.get("volumeMounts", ())}
    assert {*mounted, "secret"} == {v["name"] for v in PAGE["volumes"]}


def test_the_settings_that_the_manifest_asks_for_are_some(tmp_path: Path) -> None:
    """And whatever path they or its commands name lies on a volume."""
    asked = re.findall(r"^#   ((?:store|state|backup): .+)$", TEXTS["workers.yaml"], re.MULTILINE)
    file = Site(tmp_path, "eu-1").file
    file.write_text("\n".join([file.read_text(), *asked]))
    config = load_config(file, offline=True)
    passwords = re.findall("passfile=(.+)", config.store)
    named = [config.state, config.backup.directory, *passwords, WORKER["args"][-1]]
    assert len(named) == 4
    places = {m["name"]: m["mountPath"] for c in (KEYS, WORKER) for m in c["volumeMounts"]}
    assert set(places) == {v["name"] for v in POD["volumes"]}
    assert all(any(Path(n).is_relative_to(p) for p in places.values()) for n in named)


def test_the_image_holds_what_it_needs() -> None:
    image = TEXTS["Containerfile"]
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for extras in re.findall(r"\[([a-z,]+)\]'", "".join(TEXTS.values())):
        assert set(extras.split(",")) <= set(project["optional-dependencies"])
    for copied in re.findall(r"^COPY (.+) \S+$", image, re.MULTILINE):
        assert all((ROOT / file).exists() for file in copied.split())
    assert "--require-hashes" in image
    assert all("--no-index" in line for line in image.splitlines() if "pip install" in line)
    assert f"--uid {POD['securityContext']['runAsUser']}" in image
    ours = (KEYS, WORKER, PAGE["initContainers"][0], PAGE["containers"][0])
    assert {c["image"].rpartition(":")[2] for c in ours} == {__version__}
