"""Find the text that operators have typed within pawl's messages, so that it stays as it was typed.

pawl adds options to the commands in its own messages, and formats their backticks as code.
"""

import re
from collections.abc import Collection, Iterable, Iterator

from pawl.core.model.events import Aborted, AnyEvent, Paused, PlanCanceled
from pawl.core.model.run_state import APPLICATION_HEALTH, GATES

_PAWL_ITSELF = ("pawl", "packs", GATES, APPLICATION_HEALTH)


def is_operator(by: str) -> bool:
    """Return whether the initiator of a pause or an abort is a person, and not a part of pawl."""
    return by not in _PAWL_ITSELF


def quotations(events: Iterable[AnyEvent]) -> set[str]:
    """Return each operator's reason in the form in which messages quote it: "by NAME: REASON"."""
    commands = (e for e in events if isinstance(e, Paused | Aborted | PlanCanceled))
    return {f"by {e.by}: {e.why.rstrip('.')}" for e in commands if is_operator(e.by)}


def split_typed(text: str, quoted: Collection[str]) -> Iterator[tuple[str, bool]]:
    """Yield the parts of a message, each with whether it is one of the `quotations`."""
    found = sorted((each for each in quoted if each in text), key=len, reverse=True)
    parts = re.split(f"({'|'.join(map(re.escape, found))})", text) if found else [text]
    for index, part in enumerate(parts):
        yield part, index % 2 == 1


def as_sentence(text: str) -> str:
    """Add a period to a text without final punctuation, so that another sentence can follow."""
    return text if text.endswith((".", "!", "?")) else f"{text}."
