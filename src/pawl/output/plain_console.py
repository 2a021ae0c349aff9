"""A rich console that escapes terminal control characters in the text it prints."""

from collections.abc import Iterable
from typing import Any

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.text import Text

from pawl.core.model.text import escape_controls
from pawl.output.suggested import with_user_options


class PlainConsole(Console):
    """A console of the Rich library that prints text literally, without markup, emoji codes or
    auto-highlighting."""

    def __init__(self, **options: Any) -> None:
        super().__init__(markup=False, emoji=False, highlight=False, **options)

    def render_str(self, text: str, **how: Any) -> Text:
        """Before text is rendered, escape its control characters and add the user's command-line
        options to the pawl commands that it suggests."""
        return super().render_str(escape_controls(with_user_options(text)), **how)

    def render(
        self, renderable: RenderableType, options: ConsoleOptions | None = None
    ) -> Iterable[Segment]:
        """Render output as the Rich library does, but with control characters in the text
        escaped."""
        for segment in super().render(renderable, options):
            if segment.control or segment.text.isprintable():
                yield segment
            else:
                yield Segment(escape_controls(segment.text), segment.style)
