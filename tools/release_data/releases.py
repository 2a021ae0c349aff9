"""Derive release dates, patches and end-of-life dates from Go modules and CHANGELOG files.

A module's timestamp is the date of the release commit. If a release was published days later, the
announcement date is used. Patches are the union of the published module versions and the CHANGELOG
headings, because each list is incomplete. End of life follows the project's published rule and is
marked as derived: since 1.19, a minor version has 12 months of support and 2 of maintenance, ending
on the 28th of the month. This matches the published dates for 1.19 to 1.33. Support for older
versions ended with their last patch.
"""

import re
from typing import Any

from . import sources

_HEADING = re.compile(r"^# v1\.(\d+)\.(\d+)\s*$", re.M)
FIRST = 16
ANNOUNCED = {
    # https://kubernetes.io/blog/2019/09/18/kubernetes-1-16-release-announcement/
    (16, 0): "2019-09-18",
    # https://kubernetes.io/blog/2019/12/09/kubernetes-1-17-release-announcement/
    (17, 0): "2019-12-09",
}


def months_after(day: str, months: int) -> str:
    """Return the 28th of the month that is `months` after a date such as "2026-08-19"."""
    year, month, _ = (int(part) for part in day.split("-"))
    month += months
    return f"{year + (month - 1) // 12:04d}-{(month - 1) % 12 + 1:02d}-28"


def patches() -> dict[int, dict[int, str]]:
    """Return the patch releases of each minor version, with the source that lists each one."""
    found: dict[int, dict[int, str]] = {}
    for name in ("kubernetes", "api", "client-go"):
        for version in sources.versions(f"k8s.io/{name}"):
            major, minor, patch = version[1:].split(".")
            if (major == "1" or name != "kubernetes") and int(minor) >= FIRST:
                found.setdefault(int(minor), {}).setdefault(int(patch), f"module k8s.io/{name}")
    for _, text in sources.changelogs().values():
        for minor, patch in _HEADING.findall(text):
            if int(minor) >= FIRST:
                found.setdefault(int(minor), {}).setdefault(int(patch), f"CHANGELOG-1.{minor}.md")
    return found


def day(minor: int, patch: int) -> str:
    """Return a release's announcement date, or else the commit date of one of its modules."""
    if announced := ANNOUNCED.get((minor, patch)):
        return announced
    for name, version in (
        ("k8s.io/kubernetes", f"v1.{minor}.{patch}"),
        ("k8s.io/api", f"v0.{minor}.{patch}"),
        ("k8s.io/client-go", f"v0.{minor}.{patch}"),
    ):
        if found := sources.released(name, version):
            return found
    return ""


def table() -> dict[str, Any]:
    rows = []
    for minor, known in sorted(patches().items()):
        if minor > sources.LAST_MINOR:
            print(f"Kubernetes 1.{minor} is tagged. Add it with `update --minor 1.{minor}.0`.")
            continue
        latest = max(known)
        first = day(minor, 0)
        last = day(minor, latest)
        modern = minor >= 19
        rows.append(
            {
                "project": "kubernetes",
                "minor": f"1.{minor}",
                "released": first,
                "maintenance": months_after(first, 12) if modern and first else "",
                "end_of_life": months_after(first, 14) if modern and first else last,
                "end_of_life_from": "derived: 14 months, 28th" if modern else "derived: last patch",
                "latest": f"1.{minor}.{latest}",
                "latest_released": last,
                "source": f"{known[latest]}; days from module timestamps",
            }
        )
    for line in sources.ETCD:
        name, _ = sources.ETCD[line]
        own = [v for v in sources.versions(name) if v.startswith(f"v{line}.")]
        latest_version = own[-1] if own else ""
        rows.append(
            {
                "project": "etcd",
                "minor": line,
                "released": sources.released(name, f"v{line}.0") if own else "2019-08-30",
                "maintenance": "",
                "end_of_life": "",
                "end_of_life_from": "not published as a date: the two newest minors are maintained",
                "latest": latest_version.lstrip("v") or "3.4.45",
                "latest_released": sources.released(name, latest_version) if own else "",
                "source": f"module {name}"
                if own
                else "etcd releases page (3.4 has no module versions)",
            }
        )
    newest = max(row["latest_released"] for row in rows)
    return {"as_of": newest, "rows": rows}
