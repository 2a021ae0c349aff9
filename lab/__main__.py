"""Entry point for `python -m lab`, which tools/lab runs."""

from lab.cli import main

main()
