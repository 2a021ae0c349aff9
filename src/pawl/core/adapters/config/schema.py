"""Generate the JSON Schema of pawl.yaml from the settings structs."""

from typing import Any

import msgspec

from pawl.core.model.durations import SETTING_PATTERN
from pawl.core.model.settings.config import Config


def json_schema() -> dict[str, Any]:
    """Return the JSON Schema (draft 2020-12) of pawl.yaml."""
    schema = msgspec.json.schema(Config)
    _allow_duration_strings(schema)
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "pawl.yaml",
        **schema,
    }


def _allow_duration_strings(schema: object) -> None:
    """Extend the type of every duration in a JSON Schema to strings, in place."""
    if isinstance(schema, dict):
        if schema.get("pattern") == SETTING_PATTERN:
            schema["type"] = ["number", "string"]
        schema = list(schema.values())
    if isinstance(schema, list):
        for child in schema:
            _allow_duration_strings(child)
