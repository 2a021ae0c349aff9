"""Extract facts about one Kubernetes minor version from its source code.

Extracts are committed, so that the tables can be built offline and a new extraction can be compared
with them byte for byte.
"""

import json
import re
from pathlib import Path
from typing import Any

from . import goread, openapi, sources

EXTRACTS = Path(__file__).resolve().parent / "extracts"

_API_MODULES = ("k8s.io/api", "k8s.io/apiextensions-api", "k8s.io/kube-aggregator")
_LIFECYCLE = re.compile(
    r"func \(in \*(\w+)\) APILifecycle(Introduced|Deprecated|Removed)\(\) "
    r"\(major, minor int\) \{\s*return (\d+), (\d+)"
)
_REPLACEMENT = re.compile(
    r"func \(in \*(\w+)\) APILifecycleReplacement\(\) schema\.GroupVersionKind \{\s*"
    r'return schema\.GroupVersionKind\{Group: "([^"]*)", Version: "([^"]*)", Kind: "([^"]*)"'
)
GROUP = re.compile(r'^(?:const )?\s*GroupName\s*=\s*"([^"]*)"', re.M)
_PLUGIN = re.compile(r'\w*[pP]luginName\w*\s*=\s*"(kubernetes\.io/[\w.-]+)"')
_CLOUD = re.compile(
    r'"k8s\.io/(?:legacy-cloud-providers|kubernetes/pkg/cloudprovider/providers)/(\w+)"'
)
_KERNEL = re.compile(r'^const (\w+)KernelVersion = "([\d.]+)"', re.M)


def minor(number: int) -> dict[str, Any]:
    """Return the extract for Kubernetes 1.`number`."""
    roots = sources.kubernetes(number)
    dirs = sources.directories(number)
    kubernetes = dirs["k8s.io/kubernetes"]
    document = openapi.load(kubernetes)
    controlplane = (
        "pkg/controlplane"
        if (kubernetes / "pkg/controlplane/instance.go").exists()
        else "pkg/master"
    )
    flags = goread.read(
        dirs, "flags", *(f"{name}={','.join(at)}" for name, at in goread.COMPONENTS.items())
    )
    return {
        "sources": {path: version for path, (version, _) in sorted(roots.items())},
        "kinds": openapi.kinds(document),
        "served": _served(goread.read(dirs, "served", f"k8s.io/kubernetes/{controlplane}")),
        "lifecycle": lifecycle(dirs),
        "gates": _gates(goread.read(dirs, "gates", *goread.GATES), number),
        "listed_gates": listed_gates(kubernetes),
        "plugins": goread.read(dirs, "plugins", "k8s.io/kubernetes/pkg/kubeapiserver/options"),
        "configurations": configurations(goread.read(dirs, "kinds", *configuration_packages(dirs))),
        "flags": {name: _flags(found) for name, found in flags.items()},
        "volumes": volumes(kubernetes),
        "clouds": clouds(kubernetes),
        "etcd": etcd(kubernetes),
        "kernel": kernel(kubernetes),
    }


def _served(result: dict[str, list[dict[str, str]]]) -> dict[str, list[str]]:
    def text(row: dict[str, str]) -> str:
        return f"{row['group']}/{row['version']}" + (
            f"/{row['resource']}" if row.get("resource") else ""
        )

    return {side: sorted({text(row) for row in rows}) for side, rows in result.items()}


def lifecycle(dirs: dict[str, Path]) -> dict[str, dict[str, str]]:
    """Return the APILifecycle data (introduced, deprecated, removed, replacement) of each kind.

    Keys are "group/version/Kind". List kinds are omitted, because they follow their item kind.
    """
    out: dict[str, dict[str, str]] = {}
    for name in dirs.keys() & {*_API_MODULES, "k8s.io/apiextensions-apiserver"}:
        for file in sorted(dirs[name].glob("**/*lifecycle*.go")):
            register = file.parent / "register.go"
            if not register.exists() or not (group := GROUP.search(register.read_text())):
                continue
            text, prefix = file.read_text(), f"{group[1]}/{file.parent.name}"
            for kind, word, major, number in _LIFECYCLE.findall(text):
                out.setdefault(f"{prefix}/{kind}", {})[word.lower()] = f"{major}.{number}"
            for kind, *replacement in _REPLACEMENT.findall(text):
                out.setdefault(f"{prefix}/{kind}", {})["replacement"] = "/".join(replacement)
    return {k: dict(sorted(v.items())) for k, v in sorted(out.items()) if not k.endswith("List")}


def _gates(rows: list[dict[str, Any]], number: int) -> dict[str, dict[str, Any]]:
    """Return the package and the stages of each feature gate in this minor version.

    An unversioned gate has only its current stage, with "" as the version.
    """
    out: dict[str, dict[str, Any]] = {}
    for row in rows:
        stages = [
            [s.get("version", ""), s["stage"], s["default"], s.get("locked", False)]
            for s in row["specs"]
            if not s.get("version") or _minor_of(s["version"]) <= number
        ]
        if not stages:
            continue
        entry = out.setdefault(row["name"], {"packages": [], "stages": stages})
        owner = goread.GATES[row["package"]]
        if owner not in entry["packages"]:
            entry["packages"] = sorted({*entry["packages"], owner})
    return dict(sorted(out.items()))


def _minor_of(version: str) -> int:
    return int(version.split(".")[1])


def listed_gates(kubernetes: Path) -> list[str]:
    """Return the feature gates in upstream's reference list (since 1.31), as a cross-check."""
    for location in (
        "test/compatibility_lifecycle/reference/versioned_feature_list.yaml",
        "test/featuregates_linter/test_data/versioned_feature_list.yaml",
    ):
        if (file := kubernetes / location).exists():
            names = set(re.findall(r"^- name: (\S+)", file.read_text(), re.M))
            other = file.with_name("unversioned_feature_list.yaml")
            if other.exists():
                names |= set(re.findall(r"^- name: (\S+)", other.read_text(), re.M))
            return sorted(names)
    return []


def configurations(packages: list[dict[str, Any]]) -> dict[str, list[str]]:
    """Return the kinds of each "group/version". Several packages can register kinds in one."""
    out: dict[str, list[str]] = {}
    for package in packages:
        if package["group"] != "?":  # the kubeconfig, which has no group
            api = f"{package['group']}/{package['version']}"
            out[api] = sorted({*out.get(api, ()), *package["kinds"]})
    return out


def configuration_packages(dirs: dict[str, Path]) -> list[str]:
    """Return the packages that define versioned configuration kinds.

    These are all version directories that register types, except those of the served APIs.
    """
    out = []
    for name, directory in dirs.items():
        if name in (*_API_MODULES, "k8s.io/apimachinery"):
            continue
        for file in directory.glob("**/register.go"):
            where = file.parent.relative_to(directory).as_posix()
            if not re.fullmatch(r"v\d+((alpha|beta)\d+)?", file.parent.name):
                continue
            if re.search(
                r"(^|/)(test|testing|testdata|example|vendor|staging)|/pkg/apis/(apiextensions|meta)/",
                f"/{where}",
            ):
                continue
            if name == "k8s.io/kubernetes" and where.startswith("pkg/apis/"):
                continue  # conversions of the served APIs
            out.append(f"{name}/{where}")
    return sorted(out)


def _flags(found: dict[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
    return {
        name: {key: value for key, value in sorted(row.items()) if value not in (None, "", False)}
        for name, row in sorted(found.items())
    }


def volumes(kubernetes: Path) -> list[str]:
    """Return the registered names of the in-tree volume plugins."""
    found: set[str] = set()
    for file in (kubernetes / "pkg/volume").glob("*/*.go"):
        if not file.name.endswith("_test.go") and file.parent.name not in ("testing", "util"):
            found |= set(_PLUGIN.findall(file.read_text(errors="replace")))
    return sorted(found)


def clouds(kubernetes: Path) -> list[str]:
    """Return the in-tree cloud providers that are linked into the binaries."""
    found: set[str] = set()
    for file in (kubernetes / "pkg/cloudprovider/providers").glob("*.go"):
        found |= set(_CLOUD.findall(file.read_text()))
    return sorted(found - {"fake"})


def etcd(kubernetes: Path) -> dict[str, str]:
    """Return the etcd versions that kubeadm and the build of this minor version specify."""
    out = {}
    constants = kubernetes / "cmd/kubeadm/app/constants/constants.go"
    text = constants.read_text() if constants.exists() else ""
    if m := re.search(r'MinExternalEtcdVersion = "([\d.]+)', text):
        out["kubeadm_minimum_external"] = m[1]
    if m := re.search(r'DefaultEtcdVersion = "([\d.]+)', text):
        out["kubeadm_default"] = m[1]
    dependencies = kubernetes / "build/dependencies.yaml"
    if dependencies.exists() and (
        m := re.search(r'- name: "?etcd"?\n\s+version: "?([\d.]+)', dependencies.read_text())
    ):
        out["built_and_tested_with"] = m[1]
    return out


def kernel(kubernetes: Path) -> dict[str, str]:
    file = kubernetes / "pkg/util/kernel/constants.go"
    return dict(sorted(_KERNEL.findall(file.read_text()))) if file.exists() else {}


def etcd_flags(line: str) -> dict[str, Any]:
    """Return the flags of an etcd minor version, and the module version that was analyzed."""
    name, version = sources.ETCD[line]
    directory = sources.module(name, version)
    if line == "3.4":
        at = "go.etcd.io/etcd/etcdmain"
        roots = {"go.etcd.io/etcd": directory}
    else:
        at = "go.etcd.io/etcd/server/v3/etcdmain"
        roots = {"go.etcd.io/etcd/server/v3": directory}
        for dependency in ("go.etcd.io/etcd/client/pkg/v3", "go.etcd.io/etcd/pkg/v3"):
            roots[dependency] = sources.module(dependency, version)
    found = goread.read(roots, "flags", f"etcd={at}:newConfig")
    return {"sources": {name: version}, "flags": _flags(found["etcd"])}


def encode(facts: object) -> bytes:
    """Encode as deterministic JSON with one second-level item per line, for readable diffs."""
    if not isinstance(facts, dict):
        return json.dumps(facts, ensure_ascii=False).encode() + b"\n"
    lines = []
    for key, value in facts.items():
        if isinstance(value, dict) and value:
            inner = ",\n".join(
                f"  {json.dumps(k)}: {json.dumps(v, ensure_ascii=False, separators=(',', ':'))}"
                for k, v in value.items()
            )
            lines.append(f" {json.dumps(key)}: {{\n{inner}\n }}")
        else:
            compact = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
            lines.append(f" {json.dumps(key)}: {compact}")
    return ("{\n" + ",\n".join(lines) + "\n}\n").encode()


def encode_spans(history: object) -> bytes:
    """Encode lists that end with their last minor version. The newest minor version is stored as
    null, so that adding a version changes only the lines that differ in it."""
    return encode(history).replace(b",%d]" % sources.LAST_MINOR, b",null]")


def load_spans(file: Path) -> Any:
    """Read a file that `encode_spans` has encoded."""
    return json.loads(file.read_bytes().replace(b",null]", b",%d]" % sources.LAST_MINOR))


def path(number: int) -> Path:
    return EXTRACTS / f"1.{number}.json"


def load(number: int) -> dict[str, Any]:
    facts: dict[str, Any] = json.loads(path(number).read_bytes())
    return facts
