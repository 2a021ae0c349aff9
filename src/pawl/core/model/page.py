"""Render self-contained HTML and SVG documents from Jinja templates.

Documents contain no scripts and load no external resources. The shared layout, macros, logo and
stylesheet are in the `templates` directory next to this module. The web UI uses them too.
"""

from collections.abc import Iterator
from functools import cache
from pathlib import Path

lazy import jinja2
lazy from jinja2 import Environment
lazy from jinja2.runtime import Context

from pawl.core.model.text import escape_controls
from pawl.core.model.typed_text import split_typed

SHARED_TEMPLATES = Path(__file__).parent / "templates"


def render_template(template: Path, /, **values: object) -> str:
    """Render a template file, escaping HTML and control characters in every value.

    The template can use the other templates in its directory and the shared templates.
    """
    return _environment(template.parent).get_template(template.name).render(values)


@cache
def _environment(directory: Path) -> Environment:
    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader([directory, SHARED_TEMPLATES]),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        finalize=_escape_control_characters,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.globals["segments"] = jinja2.pass_context(segments)
    return environment


def segments(context: Context, text: str) -> Iterator[tuple[str, bool]]:
    """Yield the parts of a message for the `prose` macro, each with whether it is code.

    The template's `quoted` has the text that operators have typed, which is left as it is. Its
    `with_options` is a function that completes the commands in the rest.
    """
    with_options = context.get("with_options", str)
    for part, is_typed in split_typed(text, context.get("quoted", ())):
        if is_typed or part.count("`") % 2:
            yield part if is_typed else with_options(part), False
        else:
            for index, piece in enumerate(with_options(part).split("`")):
                yield piece, index % 2 == 1


def _escape_control_characters(value: object) -> object:
    """Escape the control characters in a template value, unless it is already rendered markup."""
    return value if hasattr(value, "__html__") else escape_controls(str(value))
