"""The shipped CI workflows, as far as they can be tested without GitHub or GitLab."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from pawl.app.gitops.applying import require_merged
from pawl.cli import exit_codes
from pawl.cli.identity import ci_actor, current_operator
from pawl.cli.main import main
from pawl.core.model.errors import Refused
from pawl.infra.git import Git
from support.paths import ROOT
from support.pki import credentials
from support.sites import Site

DEPLOY = ROOT / "deploy"
LINT = DEPLOY.parent / ".github/actions/lint/action.yml"
GITHUB, GITLAB = DEPLOY / "github/cluster.yml", DEPLOY / "gitlab/cluster.yml"


def git(at: Path, *words: str) -> str:
    named = ["-c", "user.name=ana", "-c", "user.email=ana@example.org"]
    done = subprocess.run(
        ["git", "-C", str(at), *named, *words], check=True, capture_output=True, text=True
    )
    return done.stdout.strip()


@pytest.mark.parametrize("named", ["prod", "prod/pawl.yaml"])
@pytest.mark.system
def test_all_files_of_an_environment_must_be_merged_for_either_path_form(
    tmp_path: Path, named: str, capsys: pytest.CaptureFixture[str]
) -> None:
    site = Site(tmp_path, "prod")
    credentials(site.at)
    (site.at / "main.tf").write_text("# merged")
    git(tmp_path, "init", "-q", "-b", "main")
    git(tmp_path, "add", "-A")
    git(tmp_path, "commit", "-qm", "prod")
    (site.at / "main.tf").write_text("# not merged")
    with pytest.raises(SystemExit) as ended:
        main(["gitops", "apply", str(tmp_path / named)])
    assert ended.value.code == exit_codes.REFUSED
    assert f"{site.at} differs from commit" in capsys.readouterr().err


@pytest.mark.system
def test_delayed_github_job_sees_the_newer_merge(tmp_path: Path) -> None:
    origin, runner = tmp_path / "forge", tmp_path / "runner"
    for place in (origin, runner):
        place.mkdir()
        git(place, "init", "-q", "-b", "main")
    (origin / "prod").mkdir()
    commits = []
    for version in ("3.6.13", "3.6.14"):
        (origin / "prod/versions.json").write_text(version)
        git(origin, "add", "-A")
        git(origin, "commit", "-qm", f"prod: etcd {version}")
        commits.append(git(origin, "rev-parse", "HEAD"))

    # What actions/checkout does for a commit that is no longer the branch's last.
    git(runner, "remote", "add", "origin", str(origin))
    git(runner, "fetch", "-q", "origin", "+refs/heads/*:refs/remotes/origin/*")
    git(runner, "fetch", "-q", "origin", f"+{commits[0]}:refs/remotes/origin/main")
    git(runner, "checkout", "-q", "--force", "-B", "main", "refs/remotes/origin/main")

    left = runner / "prod/override.tf", runner / "prod/.terraform/modules/modules.json"
    left[1].parent.mkdir(parents=True)
    for file in left:
        file.touch()
    (runner / ".git/info/exclude").write_text("override.tf\n.terraform/\n")

    for step in yaml.safe_load(GITHUB.read_text())["jobs"]["apply"]["steps"]:
        command = step.get("run", "")
        if "pawl" in command:
            break
        subprocess.run(["sh", "-ec", command], cwd=runner, check=True)
    assert [file.exists() for file in left] == [False, True], (
        "stray Terraform files are removed, but the module cache is kept"
    )
    with pytest.raises(Refused, match=r"\(prod: etcd 3\.6\.14\) is newer"):
        require_merged(Git(runner), runner / "prod", "main")


@pytest.mark.system
def test_gitlab_plans_the_reviewed_commit_rather_than_a_branch(tmp_path: Path) -> None:
    git(tmp_path, "init", "-q", "-b", "main")
    git(tmp_path, "commit", "-q", "--allow-empty", "-m", "read")
    script = yaml.safe_load(GITLAB.read_text())["cluster plan"]["script"]
    before = [line for line in script if not line.startswith("pawl")]

    def is_accepted(plan: str) -> bool:
        line = f"set -eo pipefail\n{chr(10).join(before)}"
        done = subprocess.run(
            ["bash", "-c", line], cwd=tmp_path, env={**os.environ, "PLAN": plan}, check=False
        )
        return done.returncode == 0

    commit = git(tmp_path, "rev-parse", "HEAD")
    assert is_accepted(commit)
    assert not any(is_accepted(other) for other in ("main", "HEAD", commit[:12], "--orphan=x", ""))


def test_every_github_job_keeps_the_providers_of_a_running_apply() -> None:
    jobs = yaml.safe_load(GITHUB.read_text())["jobs"]
    for job in jobs.values():
        checkout, cleanup, *_ = job["steps"]
        assert checkout["with"]["clean"] is False
        assert cleanup == jobs["apply"]["steps"][1]


def test_prod_follows_dev_in_every_workflow() -> None:
    """Applying both at once would break prod before the problem is seen in dev."""
    apply = yaml.safe_load(GITHUB.read_text())["jobs"]["apply"]["strategy"]
    assert apply == {"max-parallel": 1, "matrix": {"env": ["dev", "prod"]}}
    jobs = yaml.safe_load(GITLAB.read_text())
    applies = [name for name, job in jobs.items() if job.get("extends") == ".apply"]
    assert [jobs[name]["variables"]["ENV"] for name in applies] == ["dev", "prod"]
    assert [jobs[name].get("needs") for name in applies] == [None, applies[:1]]
    assert "parallel" not in {**jobs[".environments"], **jobs[".apply"]}


def test_lint_action_runs_nothing_of_the_pull_request(tmp_path: Path) -> None:
    """`python -m pip` looks for pip in the checkout first."""
    (tmp_path / "pip.py").write_text(f"open({str(tmp_path / 'ran')!r}, 'w')")
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/python").symlink_to(sys.executable)
    steps = yaml.safe_load(LINT.read_text())["runs"]["steps"]
    (install,) = (s["run"] for s in steps if "pip install" in s.get("run", ""))
    given = {"PATH": f"{tmp_path}/bin", "VERSION": "", "GITHUB_ACTION_PATH": "/no/such/place"}
    subprocess.run(["/bin/bash", "-c", install], cwd=tmp_path, env=given, check=False)
    assert not (tmp_path / "ran").exists()


def test_each_environment_has_its_own_runner() -> None:
    runner = "pawl-${{ matrix.env }}"
    for job in yaml.safe_load(GITHUB.read_text())["jobs"].values():
        assert job["runs-on"] == {"group": runner, "labels": runner}
        assert job["environment"].endswith("${{ matrix.env }}")
    jobs = yaml.safe_load(GITLAB.read_text()).values()
    assert [job["tags"] for job in jobs if "tags" in job] == [["pawl-$ENV"]]


def test_actions_are_pinned_by_commit_and_store_no_token() -> None:
    jobs = (
        *yaml.safe_load(GITHUB.read_text())["jobs"].values(),
        yaml.safe_load(LINT.read_text())["runs"],
    )
    steps = [step for job in jobs for step in job["steps"] if "uses" in step]
    assert steps
    for step in steps:
        assert re.fullmatch(r"[\w/-]+@[0-9a-f]{40}", step["uses"])
        if step["uses"].startswith("actions/checkout@"):
            assert step["with"]["persist-credentials"] is False


def test_approver_comes_from_the_ci_system() -> None:
    assert ci_actor({"GITHUB_ACTOR": "ben", "GIT_AUTHOR_NAME": "ana"}) == "ben"
    assert ci_actor({"GITLAB_USER_LOGIN": "ben"}) == "ben"
    assert ci_actor({"GIT_AUTHOR_NAME": "ana"}) == current_operator()
