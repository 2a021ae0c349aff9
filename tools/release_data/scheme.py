"""Find the group/version/kinds that each release's API server can decode from etcd.

An API version can remain in the scheme after it is no longer served. `extracts/scheme.json` maps
"group/version/Kind" -> [[first minor, last minor], …]. The data comes from the types registered for
each version in `pkg/apis/GROUP/install`. List and option types are omitted, because they are never
stored.
"""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from .extract import EXTRACTS, GROUP, load_spans

History = dict[str, list[list[int]]]
FILE = EXTRACTS / "scheme.json"
MODULES = ("k8s.io/kubernetes", "k8s.io/apiextensions-apiserver", "k8s.io/kube-aggregator")
"""The modules that install API groups in kube-apiserver."""

_IMPORT = re.compile(r'^\s*(?:(\w+) )?"(k8s\.io/[^"]+)"', re.M)
_TYPES_MODULE = re.compile(r'"(k8s\.io/(?:api|apiextensions-api))/([^"]+)"')
_ADDED = re.compile(r"(\w+)\.AddToScheme\b")
_TYPE = re.compile(r"&(\w+)\{\}")
_VERSION = re.compile(r"v\d+((alpha|beta)\d+)?")


def kinds(dirs: Mapping[str, Path]) -> list[str]:
    """Return the kinds that a release can decode. `dirs` maps module paths to directories."""
    return sorted({kind for file in _registrations(dirs) for kind in _registered(file)})


def _registrations(dirs: Mapping[str, Path]) -> Iterator[Path]:
    """Yield the register.go file of each installed API group version."""
    for module in MODULES:
        for install in sorted(dirs[module].glob("pkg/apis/*/install/install.go")):
            text = install.read_text()
            imports = {
                alias or path.rpartition("/")[2]: path for alias, path in _IMPORT.findall(text)
            }
            for alias in _ADDED.findall(text):
                where = Path(imports[alias])
                if not _VERSION.fullmatch(where.name):
                    continue  # the internal version
                own = dirs[module] / where.relative_to(module) / "register.go"
                moved = _TYPES_MODULE.search(own.read_text())
                yield dirs[moved[1]] / moved[2] / "register.go" if moved else own


def _registered(file: Path) -> Iterator[str]:
    text = file.read_text()
    group = GROUP.search(text)
    if group is None:
        raise LookupError(f"{file} does not define GroupName")
    for kind in _TYPE.findall(text):
        if not kind.endswith(("List", "Options")):
            yield f"{group[1]}/{file.parent.name}/{kind}"


def merge(found: Mapping[int, list[str]]) -> History:
    out: History = {}
    for minor, names in sorted(found.items()):
        for name in names:
            spans = out.setdefault(name, [])
            if spans and spans[-1][1] == minor - 1:
                spans[-1][1] = minor
            else:
                spans.append([minor, minor])
    return dict(sorted(out.items()))


def at(history: History, minor: int) -> list[str]:
    return [k for k, spans in history.items() if any(a <= minor <= b for a, b in spans)]


def load() -> History:
    history: History = load_spans(FILE)
    return history
