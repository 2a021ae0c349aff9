"""CLI commands for checking compatibility before an upgrade."""
