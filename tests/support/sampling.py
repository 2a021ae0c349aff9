"""Splits an exhaustive test: CI runs a sample, and the `sweeps` shard runs the rest."""

from collections.abc import Collection

import pytest


def full(*values: object) -> object:
    """Return a case for `parametrize` that only the shard runs."""
    return pytest.param(*values, marks=pytest.mark.full)


def sampled(names: Collection[str], *sample: str) -> list[object]:
    """Return a case for each name. CI runs only the names in `sample`."""
    assert set(sample) <= set(names)
    return [name if name in sample else full(name) for name in names]


def strided(stride: int) -> pytest.MarkDecorator:
    """Pass `stride` to a test that loops over `cases[::stride]`. In the shard, the stride is 1."""
    return pytest.mark.parametrize("stride", [stride, full(1)])
