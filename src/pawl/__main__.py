"""Entry point for `python -m pawl`, which is equivalent to the `pawl` command."""

from pawl.cli.main import main

main()
