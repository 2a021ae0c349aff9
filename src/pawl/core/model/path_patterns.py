"""Match the path patterns used in waivers and `--exclude`."""

import fnmatch


def matches(pattern: str, path: str) -> bool:
    """Return whether a path matches a shell pattern in which `*` also matches slashes.

    The pattern "*/x.yaml" also matches x.yaml in the top-level directory.
    """
    normalized = pattern.removeprefix("./").rstrip("/")
    return any(fnmatch.fnmatchcase(p, normalized) for p in (path, f"/{path}"))
