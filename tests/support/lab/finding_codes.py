"""Collect the finding codes that pawl reports in a lab test, for the record of its shard."""

import os
import re
from pathlib import Path


def record_codes(output: str) -> None:
    """Append the codes in pawl's output to `codes` in the directory TEST_RESULTS, if that is set.

    A code that only appears in the remedy of another finding is included.
    """
    codes = set(re.findall(r"PAWL-[A-Z]\d{3}", output))
    directory = os.environ.get("TEST_RESULTS")
    if codes and directory:
        with Path(directory, "codes").open("a") as file:  # Parallel labs share the file.
            file.write("".join(f"{code}\n" for code in codes))
