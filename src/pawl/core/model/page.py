"""Render self-contained HTML and SVG documents from Jinja templates.

Documents contain no scripts and load no external resources. The shared layout, macros, logo and
stylesheet are in the `templates` directory next to this module. The web UI uses them too.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from pawl.core.model.text import escape_controls

if TYPE_CHECKING:
    from jinja2 import Environment

SHARED_TEMPLATES = Path(__file__).parent / "templates"


def render_template(template: Path, /, **values: object) -> str:
    """Render a template file, escaping HTML and control characters in every value.

    The template can use the other templates in its directory and the shared templates.
    """
    return _environment(template.parent).get_template(template.name).render(values)


@cache
def _environment(directory: Path) -> Environment:
    import jinja2  # Imported lazily, because most commands render no HTML.

    return jinja2.Environment(
        loader=jinja2.FileSystemLoader([directory, SHARED_TEMPLATES]),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        finalize=_escape_control_characters,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )


def _escape_control_characters(value: object) -> object:
    """Escape the control characters in a template value, unless it is already rendered markup."""
    return value if hasattr(value, "__html__") else escape_controls(str(value))
