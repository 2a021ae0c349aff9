"""The upgrade, setup and lab commands, with one module per command."""
