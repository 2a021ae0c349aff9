"""Store the output of the operator's own commands.

Such output can contain secrets in any format, so redaction is not sufficient. It must stay out of
messages, the journal and the debug log, all of which are part of a support bundle.
"""

from pathlib import Path
from urllib.parse import quote

from pawl.core.adapters.files import write_atomic

MAX_NAME_LENGTH = 230
"""File names are limited to 255 bytes, including the suffixes of the temporary file."""


def save_output(directory: Path, name: str, output: str) -> str:
    """Replace the private file `directory`/output/`name`.log. `name` may be untrusted.

    Returns:
        A clause for error messages that contains the path, or else the reason why the file could
        not be written. A full disk must not change the result of a command that has already run.
    """
    path = directory / "output" / f"{quote(name, safe='')[:MAX_NAME_LENGTH]}.log"
    try:
        write_atomic(path, output.encode(errors="replace"))
    except OSError as error:
        return f"its output could not be written to {path}: {error.strerror}"
    return f"its output is in {path}"
