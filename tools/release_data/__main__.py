"""Derive the release data. See docs/how-to/release-data.md.

    python -m tools.release_data update [--minor RELEASE] [--skip STAGE...]

The stages can also run separately:

    extract MINOR... | schemas [MINOR...] | scheme [MINOR...] | crosscheck | releases | notes |
    field-gates [MINOR...] | checksums | upstream | etcd | conversions | kubeadm | build |
    check MINOR...

Most stages read sources from the Go module cache (about 200 MB per minor). `build` needs only the
committed extracts. `check` derives a minor again and compares the result.
"""

import json
import sys
import time

from pawl.core.model.dates import iso_date
from pawl.core.model.errors import Unreachable

from . import (
    checksums,
    conversions,
    crosscheck,
    extract,
    history,
    kubeadm,
    manifest,
    new_fields,
    notes,
    openapi,
    regressions,
    releases,
    scheme,
    sources,
    tables,
    update,
    upstream,
)

CHECKSUMS = tables.DATA / "checksums.json"


def main(argv: list[str]) -> int:
    match argv:
        case ["extract", *minors] if minors:
            extract.EXTRACTS.mkdir(exist_ok=True)
            for text in minors:
                number = int(text.split(".")[1])
                extract.path(number).write_bytes(extract.encode(extract.minor(number)))
                print(f"1.{number}: {extract.path(number).stat().st_size} bytes")
        case ["update", *options]:
            return update.main(options)
        case ["schemas", *minors]:
            old = history.load()
            found = {n: history.at(old, n) for n in tables.MINORS}
            for n in _numbers(minors):
                directory = sources.directories(n)["k8s.io/kubernetes"]
                found[n] = openapi.schema(openapi.load(directory))
            history.FILE.write_bytes(extract.encode_spans(history.merge(found)))
        case ["scheme", *minors]:
            kinds = scheme.load()
            read = {n: scheme.at(kinds, n) for n in tables.MINORS}
            read |= {n: scheme.kinds(sources.directories(n)) for n in _numbers(minors)}
            scheme.FILE.write_bytes(extract.encode_spans(scheme.merge(read)))
        case ["field-gates", *minors]:
            gates = json.loads(new_fields.FILE.read_bytes())
            supported = (n for n in _numbers(minors) if n >= new_fields.OLDEST)
            gates |= {f"1.{n}": new_fields.field_gates(n) for n in supported}
            new_fields.FILE.write_bytes(extract.encode(gates))
        case ["kubeadm"]:
            kubeadm.FILE.write_text(kubeadm.module_text())
            kubeadm.update_corefile_table(tables.DATA / "corefile.json")
        case ["crosscheck"]:
            (extract.EXTRACTS / "validate.json").write_bytes(extract.encode(crosscheck.kinds()))
        case ["releases"]:
            (extract.EXTRACTS / "releases.json").write_bytes(extract.encode(releases.table()))
        case ["notes"]:
            (extract.EXTRACTS / "notes.json").write_bytes(extract.encode(notes.table()))
            problems = regressions.table(text for _, text in sources.changelogs().values())
            (tables.DATA / "regressions.json").write_bytes(tables.encode(problems))
        case ["checksums"]:
            CHECKSUMS.write_bytes(
                tables.encode(checksums.table(json.loads(CHECKSUMS.read_bytes())))
            )
        case ["upstream"]:
            known = json.loads(CHECKSUMS.read_bytes())
            newest = json.loads((extract.EXTRACTS / "releases.json").read_bytes())["rows"]
            CHECKSUMS.write_bytes(
                tables.encode(checksums.merge(known, upstream.missing_checksums(newest, known)))
            )
        case ["etcd"]:
            for line in sources.ETCD:
                path = extract.EXTRACTS / f"etcd-{line}.json"
                path.write_bytes(extract.encode(extract.etcd_flags(line)))
        case ["conversions"]:
            found = conversions.derive(tables.Builder().apis())
            conversions.FILE.write_bytes(extract.encode(found))
            conversions.CORPUS.write_bytes(conversions.corpus(found))
        case ["build"]:
            tables.DATA.mkdir(exist_ok=True)
            for name, data in build_tables().items():
                (tables.DATA / name).write_bytes(data)
                rows = data.count(b"\n") - 2
                print(f"{name}: {rows} rows, {len(data)} bytes")
            manifest.stamp(iso_date(time.time()))
        case ["check", *minors] if minors:
            return check([int(text.split(".")[1]) for text in minors])
        case _:
            print(__doc__)
            return 4
    return 0


def _numbers(minors: list[str]) -> list[int]:
    """Convert versions such as "1.37" to minor numbers. An empty list selects all minors."""
    return [int(text.split(".")[1]) for text in minors] or list(tables.MINORS)


def build_tables() -> dict[str, bytes]:
    """Build all tables from the committed extracts, and return their contents by file name."""
    builder = tables.Builder()
    out = {f"{name}.json": tables.encode(rows) for name, rows in builder.build().items()}
    out["sources.json"] = tables.encode(
        [{"minor": f"1.{n}", "read": builder.facts[n]["sources"]} for n in tables.MINORS]
        + [{"as_of": builder.releases["as_of"]}, {"notes": builder.notes["until"]}]
    )
    return dict(sorted(out.items()))


def check(minors: list[int]) -> int:
    """Return 0 if regenerating the extracts and tables reproduces the committed files exactly."""
    problems = []
    for n in minors:
        if extract.encode(extract.minor(n)) != extract.path(n).read_bytes():
            problems.append(f"1.{n}: the regenerated extract differs from the committed file")
        document = openapi.load(sources.kubernetes(n)["k8s.io/kubernetes"][1])
        if openapi.schema(document) != history.at(history.load(), n):
            problems.append(f"1.{n}: the fields differ from extracts/schemas.json")
        if scheme.kinds(sources.directories(n)) != scheme.at(scheme.load(), n):
            problems.append(f"1.{n}: the kinds differ from extracts/scheme.json")
    for name, data in build_tables().items():
        if (tables.DATA / name).read_bytes() != data:
            problems.append(f"{name}: the rebuilt table differs from the committed file")
    print("\n".join(problems) or f"no differences for {', '.join(f'1.{n}' for n in minors)}")
    return 1 if problems else 0


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyError, IndexError:
        raise  # A bug needs its traceback, unlike a missing module or curated row.
    except (LookupError, Unreachable) as error:
        sys.exit(f"error: {error}")
