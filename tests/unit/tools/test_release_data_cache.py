"""Facts extracted from a release's source are cached until one of their inputs changes."""

from pathlib import Path

from release_data.result_cache import cached


def test_result_is_cached_until_the_query_binary_or_go_version_changes(tmp_path: Path) -> None:
    calls = []

    def extract(key: object, go: str = "go1.26") -> str:
        def answer() -> str:
            calls.append((key, go))
            return f"answer {len(calls)}"

        return cached(key, answer, cache=tmp_path, go=go)

    first = ["binary", {"k8s.io/api": "api@v0.36.0"}, ["kinds"]]
    assert [extract(first), extract(first)] == ["answer 1"] * 2
    others = (
        ["binary, changed", {"k8s.io/api": "api@v0.36.0"}, ["kinds"]],
        ["binary", {"k8s.io/api": "api@v0.37.0"}, ["kinds"]],
        ["binary", {"k8s.io/api": "api@v0.36.0"}, ["flags"]],
    )
    assert [extract(other) for other in others] == ["answer 2", "answer 3", "answer 4"]
    assert extract(first, go="go1.27") == "answer 5"
    assert extract(first) == "answer 1"
