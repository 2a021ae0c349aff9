"""No module of pawl or the lab imports itself, directly or through other modules."""

from graphlib import CycleError, TopologicalSorter

import grimp
import pytest


def test_there_are_no_import_cycles() -> None:
    """Lazy imports and imports inside functions count."""
    graph = grimp.build_graph("pawl", "lab", cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert "pawl.core.model.errors" in imports["lab.cluster"]
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        pytest.fail(f"import cycle: {' -> '.join(reversed(error.args[1]))}")
